package conda

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// client is a program that prints its settings when it is asked in its own way.
func client(asked, answer string) string {
	return "#!/bin/sh\ncase \"$*\" in '" + asked + " '*) echo '" + answer + "';; *) exit 2;; esac\n"
}

func mamba(answer string) string { return client("config list --json", answer) }

func TestLocate(t *testing.T) {
	if system, _ := filepath.Glob("/etc/conda/*"); len(system) > 0 {
		t.Skip("this machine has settings for all its users")
	}
	type texts = map[string]string
	const alias = `"channel_alias": "https://alias.example/"`
	for name, c := range map[string]struct {
		files, env    texts // below the home directory, whose bin is PATH
		want, refusal string
	}{
		"micromamba": {files: texts{"bin/micromamba": mamba(`{` + alias + `, "channels": ["forge"]}`)}, want: "https://alias.example/forge"},
		"a custom channel": {
			files: texts{"bin/mamba": mamba(`{` + alias + `, "custom_channels": {"forge": "https://own.example/cloud"}}`)},
			want:  "https://own.example/cloud/forge",
		},
		"a mirror": {
			files: texts{"bin/mamba": mamba(`{` + alias + `, "mirrored_channels": {"forge": ["http://near.example/f/", "https://far.example"]}}`)},
			want:  "http://near.example/f",
		},
		"conda, which prints parts": {
			files: texts{"bin/conda": client("config --json --show",
				`{"channel_alias": {"auth": "u:p", "location": "own.example/conda", "name": "", "scheme": "https", "token": "tok"}}`)},
			want: "https://u:p@own.example/t/tok/conda/forge",
		},
		"a client that only the shell knows": {
			files: texts{"opt/mamba": mamba(`{` + alias + `}`)}, env: texts{"MAMBA_EXE": "opt/mamba"}, want: "https://alias.example/forge",
		},
		"the next client after a broken one": {
			files: texts{"bin/micromamba": mamba("oops"), "bin/mamba": mamba(`{` + alias + `}`)}, want: "https://alias.example/forge",
		},
		"a password that the client hides": {
			files: texts{"bin/mamba": mamba(`{"channel_alias": "https://u:*****@own.example"}`), ".mambarc": "channel_alias: https://u:${WORD}@own.example"},
			env:   texts{"WORD": "p"}, want: "https://u:p@own.example/forge",
		},
		"settings without a client": {
			files: texts{".mambarc": "always_yes: true", ".condarc": "channels:\n  - defaults\n  - https://own.example/forge/\n"},
			want:  "https://own.example/forge",
		},
		"a file that is named": {
			files: texts{"rc": "custom_channels:\n  forge: https://own.example\n", ".condarc": "channel_alias: https://alias.example"},
			env:   texts{"CONDARC": "rc"}, want: "https://own.example/forge",
		},
		"the environment before files": {
			files: texts{".condarc": "channel_alias: https://alias.example"},
			env:   texts{"CONDA_CHANNEL_ALIAS": "https://own.example"}, want: "https://own.example/forge",
		},
		"nothing":               {refusal: "address of forge"},
		"only a channel's name": {files: texts{".condarc": "channels: [forge]"}, refusal: "address of forge"},
		"a broken client":       {files: texts{"bin/conda": mamba("oops")}, refusal: "conda does not tell it"},
		"broken settings":       {files: texts{".condarc": "channels: [\n"}, refusal: ".condarc is not valid"},
	} {
		t.Run(name, func(t *testing.T) {
			home(t, c.files, c.env)
			got, err := Locate(t.Context(), "forge")
			if c.refusal == "" && (err != nil || got != c.want) {
				t.Errorf("%q, %v, want %q", got, err, c.want)
			}
			if c.refusal != "" && (!errors.Is(err, ErrNoAddress) || !strings.Contains(err.Error(), c.refusal)) {
				t.Errorf("%q, %v, want an error with %q", got, err, c.refusal)
			}
		})
	}
	t.Run("an address that cannot be downloaded from", func(t *testing.T) {
		home(t, nil, texts{"CONDA_CHANNEL_ALIAS": "file:///srv/conda"})
		if _, err := Locate(t.Context(), "forge"); err == nil || !strings.Contains(err.Error(), "CONDA_CHANNEL_ALIAS") {
			t.Errorf("error %v", err)
		}
	})
}

// home changes to the directory of a user who has only these files and variables.
func home(t *testing.T, files, env map[string]string) {
	t.Helper()
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("HOME", dir)
	t.Setenv("PATH", filepath.Join(dir, "bin"))
	for _, name := range strings.Fields("MAMBA_EXE CONDA_EXE MAMBA_CHANNEL_ALIAS CONDA_CHANNEL_ALIAS MAMBARC CONDARC XDG_CONFIG_HOME") {
		t.Setenv(name, "")
	}
	for name, value := range env {
		t.Setenv(name, value)
	}
	for name, text := range files {
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte(text), 0o755))
	}
}
