package reach

import (
	"cmp"
	"net/http"
	"strings"

	"healer/api"
	"healer/config"
	"healer/internal/codes"
	"healer/internal/file/textfile"
	"healer/internal/file/tlsfile"
)

// Files are a command's files for TLS, and the one with its token. They replace those of the cluster
// file unless they are empty.
type Files struct{ CA, Cert, Key, Token string }

// Client makes the HTTP client for the agents of a cluster, with TLS and a token for reading if its
// file says so. Files that cannot be used are a Fault.
func Client(c *config.Config, instead Files) (*http.Client, error) {
	t, f := c.API.TLS, instead
	f.CA = cmp.Or(f.CA, t.CAFile)
	if f.Cert == "" && f.Key == "" { // an operator's own certificate allows reading too
		f.Cert, f.Key, f.Token = t.ClientCertFile, t.ClientKeyFile, cmp.Or(f.Token, c.API.ReaderTokenFile)
	}
	return f.Client(t.On())
}

// Client makes a client with these files alone. It uses TLS if secure is true or a file is for TLS.
func (f Files) Client(secure bool) (*http.Client, error) {
	client := api.NewClient(nil)
	if files := (tlsfile.Files{Cert: f.Cert, Key: f.Key, CA: f.CA}); secure || files != (tlsfile.Files{}) {
		src, err := tlsfile.Open(files)
		if err != nil {
			return nil, codes.New("api_tls").Errorf("cannot load the TLS files for connecting to the agents: %w", err)
		}
		client = api.NewClient(src.Client())
	}
	token, err := Token(f.Token)
	if err != nil {
		return nil, err
	}
	return api.WithReaderToken(client, token), nil
}

// Token reads a token of the agents' API; it is empty if the path is.
func Token(path string) (string, error) {
	if path == "" {
		return "", nil
	}
	text, err := textfile.Read(path)
	if err != nil {
		return "", codes.New("api_token").
			Remedy("name a readable copy of the agents' token with --token-file, " +
				"or run the command as a user who may read this one").
			Wrap(err)
	}
	return strings.TrimSpace(string(text)), nil
}
