package hostfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// HookSecret finds on this machine the file that a hook names: at that path or, if the hosts have it
// below target, at the same place beside the cluster's file. below is that place; it is empty for a
// file elsewhere, which no host's directory can bring along.
func HookSecret(path, cluster, clusterFile, target string) (here, below string, err error) {
	places := []string{path}
	if own := filepath.Join(target, cluster); strings.HasPrefix(path, own+"/") {
		target = own // the hosts' directory of a second database
	}
	if rel, err := filepath.Rel(target, path); err == nil && filepath.IsLocal(rel) {
		below, places = rel, append(places, filepath.Join(filepath.Dir(clusterFile), rel))
	}
	for _, here = range places {
		// One that this user may not look at can still be there for the agent.
		if _, err := os.Stat(here); !errors.Is(err, fs.ErrNotExist) {
			return here, below, nil
		}
	}
	return "", below, fmt.Errorf("file %s, which an entry under `hooks` in the configuration names as its secret, does not exist, and no agent starts without it", path)
}

// hookSecrets shares the secrets of the hooks.
func (m *maker) hookSecrets() error {
	seen := map[string]bool{"": true}
	for i, h := range m.Config.Hooks {
		if seen[h.SecretFile] {
			continue
		}
		seen[h.SecretFile] = true
		here, below, err := HookSecret(h.SecretFile, m.Config.Cluster, m.File, m.Target)
		if below == "" {
			m.Elsewhere = append(m.Elsewhere, h.SecretFile)
			continue
		}
		var content []byte
		if err == nil {
			content, err = os.ReadFile(here)
		}
		if err != nil {
			return fault(fmt.Errorf("hooks[%d].secret_file: %w", i, err),
				"write the secret into "+filepath.Join(filepath.Dir(m.File), below)+" on this machine, from where it is copied for each host")
		}
		m.shared = append(m.shared, file{below, content})
	}
	return nil
}
