package soak

import (
	"testing"

	"healer/chaos/internal/app"
)

func TestOverlaps(t *testing.T) {
	t.Parallel()
	long := reign{"n1", 10, 50}
	for name, c := range map[string]struct {
		other reign
		want  int
	}{
		"a successor":                        {reign{"n2", 51, 90}, 0},
		"a successor that is too early":      {reign{"n2", 45, 90}, 1},
		"one answer in the middle":           {reign{"n2", 31, 30}, 1},
		"an answer that was slow to come":    {reign{"n2", 60, 30}, 0},
		"a question from before the reign":   {reign{"n2", 30, 5}, 0},
		"the same node, after a slow answer": {reign{"n1", 45, 90}, 0},
	} {
		if got := overlaps([]reign{long, c.other}); len(got) != c.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestStatusNamesARow(t *testing.T) {
	t.Parallel()
	const status = "rows of app.tag have (slug)=(tag-12)\napp.vote is behind\n(7)"
	for w, want := range map[app.Wrong]bool{
		{Table: "tag", Key: "tag-12"}: true,
		{Table: "tag", Key: "tag-1"}:  false,
		{Table: "vote", Key: "7"}:     false,
		{Detail: "a schema"}:          false,
	} {
		if names(status, w) != want {
			t.Errorf("%+v: named is %t", w, !want)
		}
	}
}
