package rescue

import (
	"testing"

	"healer/internal/data/repair/gate"
)

func TestCallersNeedNoGate(t *testing.T) {
	t.Parallel()
	peers := []Peer{{Node: "n1"}}
	if err := gate.Of(gated(peers)[0].Gate).Admit(t.Context(), gate.Intent{}); err != nil || peers[0].Gate != nil {
		t.Errorf("got %v, and the caller's peer has the gate %v", err, peers[0].Gate)
	}
}
