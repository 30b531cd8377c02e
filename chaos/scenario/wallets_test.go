package scenario

import (
	"maps"
	"testing"

	"healer/chaos/fault"
)

// TestWalletDraws: any twenty seeds in a row are valid files, and none of their faults is left out.
func TestWalletDraws(t *testing.T) {
	d := Drawing{MinNodes: 3, MaxNodes: 5, Majors: []int{0}, HandsOff: true, Engine: fault.Spock}
	for _, first := range []uint64{1, 37} {
		got := map[string]int{}
		for i := range uint64(20) {
			file, _ := d.Draw(first + i).Marshal()
			s, err := Parse(file)
			if err != nil {
				t.Fatalf("%v:\n%s", err, file)
			}
			got["lost"] += len(s.Expect.Lost)
			for _, kind := range s.Faults() {
				got[kind]++
			}
		}
		got["node_kill"] += got["server_kill"]
		delete(got, "server_kill")
		want := map[string]int{"lost": 4, "node_kill": 14, "link_cut": 10, "link_slow": 4, "slot_drop": 8, "deploy": 10}
		if !maps.Equal(got, want) {
			t.Errorf("from seed %d: %v, want %v", first, got, want)
		}
	}
}
