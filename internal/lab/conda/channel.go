package conda

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/goccy/go-yaml"
)

// ErrNoAddress says that nothing on this machine tells where a channel is.
var ErrNoAddress = errors.New("no conda client or setting gives the address")

// askLimit is for a client to print its settings.
const askLimit = time.Minute

// masked is what micromamba and mamba print for a password or a token.
const masked = "*****"

// Locate returns the address of a channel, such as conda-forge, as the user's own client has
// it: micromamba, mamba or conda. Where none answers, or one hides a password, it reads their
// settings itself.
func Locate(ctx context.Context, channel string) (string, error) {
	var why []string
	// A shell that a client has set up may know it only as a function, and by these variables.
	for _, client := range []string{"micromamba", "mamba", "conda", os.Getenv("MAMBA_EXE"), os.Getenv("CONDA_EXE")} {
		program, err := exec.LookPath(client)
		if err != nil {
			continue
		}
		address := ask(ctx, program, channel)
		if strings.Contains(address, masked) {
			why = append(why, program+" hides its password")
		} else if address == "" {
			why = append(why, program+" does not tell it")
		} else {
			return checked(address, program)
		}
	}
	if err := ctx.Err(); err != nil {
		return "", err
	}
	for _, name := range []string{"MAMBA_CHANNEL_ALIAS", "CONDA_CHANNEL_ALIAS"} {
		if address := (settings{Alias: location(os.Getenv(name))}).address(channel); address != "" {
			return checked(address, name)
		}
	}
	for _, file := range settingsFiles() {
		text, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		var s settings
		if yaml.Unmarshal(text, &s) != nil { // its error would quote the file, which may hold a password
			why = append(why, file+" is not valid")
		} else if address := s.address(channel); address != "" {
			return checked(os.ExpandEnv(address), file)
		}
	}
	if len(why) > 0 {
		return "", fmt.Errorf("%w of %s (%s)", ErrNoAddress, channel, strings.Join(why, ", "))
	}
	return "", fmt.Errorf("%w of %s", ErrNoAddress, channel)
}

// ask returns the address that a client has for a channel, or nothing.
func ask(ctx context.Context, program, channel string) string {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	for _, args := range []string{
		"config list --json channel_alias custom_channels channels mirrored_channels", // micromamba, mamba 2
		"config --json --show channel_alias custom_channels channels",                 // conda, mamba 1
	} {
		out, err := exec.CommandContext(ctx, program, strings.Fields(args)...).Output()
		var s settings
		if err == nil && json.Unmarshal(out, &s) == nil && s.address(channel) != "" {
			return s.address(channel)
		}
	}
	return ""
}

// settingsFiles lists where the clients keep settings, those that take precedence first.
func settingsFiles() []string {
	files := []string{os.Getenv("MAMBARC"), os.Getenv("CONDARC")}
	if home, err := os.UserHomeDir(); err == nil {
		config := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(home, ".config"))
		files = append(files, filepath.Join(home, ".mambarc"), filepath.Join(home, ".condarc"),
			filepath.Join(home, ".conda", ".condarc"), filepath.Join(config, "conda", ".condarc"))
	}
	return append(files, "/etc/conda/.mambarc", "/etc/conda/.condarc", "/etc/conda/condarc")
}

func checked(address, source string) (string, error) {
	if u, err := url.Parse(address); err != nil || (u.Scheme != "https" && u.Scheme != "http") || u.Host == "" {
		return "", fmt.Errorf("the channel's address from %s is not one of HTTP or HTTPS", source)
	}
	return address, nil
}

// settings are those of a client that say where channels are.
type settings struct {
	Alias    location            `json:"channel_alias"`
	Custom   map[string]location `json:"custom_channels"`
	Mirrored map[string][]string `json:"mirrored_channels"`
	Channels []string            `json:"channels"`
}

func (s settings) address(channel string) string {
	if mirrors := s.Mirrored[channel]; len(mirrors) > 0 {
		return strings.TrimRight(mirrors[0], "/")
	}
	for _, c := range s.Channels {
		c = strings.TrimRight(c, "/")
		if strings.Contains(c, "://") && strings.HasSuffix(c, "/"+channel) {
			return c
		}
	}
	if above := cmp.Or(s.Custom[channel], s.Alias); above != "" {
		return strings.TrimRight(string(above), "/") + "/" + channel
	}
	return ""
}

// location is the address that channels lie below.
type location string

// UnmarshalJSON reads an address, or the parts of one as conda prints them.
func (l *location) UnmarshalJSON(data []byte) error {
	if json.Unmarshal(data, (*string)(l)) == nil {
		return nil
	}
	var parts struct{ Scheme, Auth, Location, Token string }
	if err := json.Unmarshal(data, &parts); err != nil {
		return err
	}
	host, path, _ := strings.Cut(parts.Location, "/")
	if parts.Auth != "" {
		host = parts.Auth + "@" + host
	}
	if parts.Token != "" {
		host += "/t/" + parts.Token
	}
	*l = location(parts.Scheme + "://" + host + "/" + path)
	return nil
}
