package discover

import (
	"regexp"
	"testing"

	"healer/config"
	"healer/internal/bench/bench"
)

// The published figures claim to be those of the file that this command writes.
func TestBenchesHaveTheseSettings(t *testing.T) {
	t.Parallel()
	notSettings := regexp.MustCompile(`(?m)^(#.*|cluster: .*|nodes:|)\n| +#.*`)
	allWriters := map[config.Writers]string{config.WritersAll: "", config.WritersPrimary: bench.InitPrimary}
	allCommits := map[config.Commit]string{config.CommitLocal: "", config.CommitQuorum: bench.InitQuorum}
	for writers, ofWriters := range allWriters {
		for commit, ofCommit := range allCommits {
			p := plan{Cluster: "app", Engine: string(config.EngineNative)}
			p.write(writers)
			p.chooseCommit(commit)
			written := notSettings.ReplaceAllString(p.text(), "")
			if measured := bench.InitSettings + ofWriters + ofCommit; written != measured {
				t.Errorf("init writes\n%sbut the benches measure\n%s", written, measured)
			}
		}
	}
}
