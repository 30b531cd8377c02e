package primary_test

import (
	"testing"
	"time"

	"healer/internal/primary"
)

func TestOnlyWhoKeepsAskingFollows(t *testing.T) {
	var b primary.Balancers
	now := time.Unix(1000, 0)
	for _, want := range []bool{false, false, true} {
		now = now.Add(time.Second)
		b.Told("haproxy", false, now)
		if b.Follow(now) != want {
			t.Errorf("at %s: want %t", now, want)
		}
	}
	b.Said("haproxy", true)
	if !b.Elsewhere(now) || b.Elsewhere(now.Add(3*time.Second)) {
		t.Error("what a balancer has said holds just until its next check is overdue")
	}
	b.Said("haproxy", false)
	if b.Elsewhere(now) || b.Follow(now.Add(time.Minute)) {
		t.Error("a balancer is remembered for too long")
	}
}
