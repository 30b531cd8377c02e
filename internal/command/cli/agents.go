package cli

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/reach"
)

// AgentFlags adds the flags that name one agent without a cluster file, and those for TLS and the token.
func AgentFlags(cmd *cobra.Command, does string) (addr *string) {
	f := cmd.Flags()
	addr = f.String("api", "", does+" the agent at this `HOST:PORT`, without a file; https://HOST:PORT over TLS")
	f.String("ca-file", "", "the `FILE` with the CA of the agents' certificates; default api.tls.ca_file")
	f.String("cert-file", "", "the `FILE` with the client certificate; default api.tls.client_cert_file")
	f.String("key-file", "", "the `FILE` with the key of --cert-file")
	f.String("token-file", "", "the `FILE` with the agents' token; default api.token_file, or api.reader_token_file to read")
	return addr
}

// agents returns the agents to ask.
func (a App) agents(cmd *cobra.Command, file, node, addr string) ([]answer, error) {
	switch {
	case addr != "" && (file != "" || node != ""):
		return nil, Usage(cmd, errors.New("--api cannot be used with --config or --node"))
	case addr != "":
		at, err := AgentAddr(cmd, addr)
		return []answer{{API: at}}, err
	case file == "":
		return nil, NoConfig(cmd)
	}
	c, err := LoadConfig(cmd, file, a.CheckDSN)
	if err != nil {
		return nil, err
	}
	var agents []answer
	for _, m := range c.Members() {
		if node == "" || m.Name == node {
			agents = append(agents, answer{Node: m.Name, API: m.API})
		}
	}
	if len(agents) == 0 {
		return nil, &hinted{
			code: exitUsage, err: fmt.Errorf("configuration file %s has no node %s", file, quote(node)),
			hint: "its nodes are " + strings.Join(c.Names(), ", "),
		}
	}
	return agents, nil
}

// overTLS is the prefix of an address that is asked over TLS.
const overTLS = "https://"

// AgentAddr is the host:port in --api.
func AgentAddr(cmd *cobra.Command, api string) (string, error) {
	at := strings.TrimPrefix(api, overTLS)
	if _, _, err := net.SplitHostPort(at); err != nil {
		return "", Usage(cmd, fmt.Errorf("--api %s is not HOST:PORT", quote(api)))
	}
	return at, nil
}

// AgentClient makes the HTTP client of a command with AgentFlags, with TLS if the file, the address
// or a flag says so.
func AgentClient(cmd *cobra.Command, check config.DSNCheck) (*http.Client, error) {
	files := reach.Files{CA: value(cmd, "ca-file"), Cert: value(cmd, "cert-file"), Key: value(cmd, "key-file"), Token: value(cmd, "token-file")}
	addr, file := value(cmd, "api"), value(cmd, "config")
	if file == "" {
		return files.Client(strings.HasPrefix(addr, overTLS))
	}
	c, err := LoadConfig(cmd, file, check)
	if err != nil {
		return nil, err
	}
	return reach.Client(c, files)
}
