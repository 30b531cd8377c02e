package conninfo

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"healer/internal/text/typo"
)

// part says who handles a keyword.
type part int

const (
	// place is where the string leads, which is parsed here.
	place part = iota
	// client keywords are passed unchanged to the client that connects.
	client
	// own keywords are decided by Healer itself or not used: keepalives, and what belongs
	// to GSSAPI, OAuth or a build of libpq.
	own
)

type keyword struct {
	name   string
	part   part
	values []string // the allowed ones; nil for any
}

// keywords are all keywords of libpq up to PostgreSQL 18, and servicefile, which 19 adds
// and other clients have had for long.
func keywords() []keyword {
	tls := []string{"TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"}
	protocol := []string{"3.0", "3.2", "latest"}
	return []keyword{
		{"service", place, nil},
		{"servicefile", place, nil},
		{"host", place, nil},
		{"hostaddr", place, nil},
		{"port", place, nil},
		{"dbname", place, nil},
		{"user", client, nil},
		{"password", client, nil},
		{"passfile", client, nil},
		{"require_auth", client, nil},
		{"channel_binding", client, []string{"disable", "prefer", "require"}},
		{"connect_timeout", client, nil},
		{"client_encoding", own, nil},
		{"options", client, nil},
		{"application_name", client, nil},
		{"fallback_application_name", own, nil},
		{"keepalives", own, nil},
		{"keepalives_idle", own, nil},
		{"keepalives_interval", own, nil},
		{"keepalives_count", own, nil},
		{"tcp_user_timeout", own, nil},
		{"replication", own, nil},
		{"gssencmode", own, []string{"disable", "prefer", "require"}},
		{"sslmode", client, []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}},
		{"sslnegotiation", client, []string{"postgres", "direct"}},
		{"sslcompression", own, nil},
		{"sslcert", client, nil},
		{"sslkey", client, nil},
		{"sslpassword", client, nil},
		{"sslcertmode", client, []string{"disable", "allow", "require"}},
		{"sslrootcert", client, nil},
		{"sslcrl", own, nil},
		{"sslcrldir", own, nil},
		{"sslsni", client, nil},
		{"sslkeylogfile", own, nil},
		{"requirepeer", own, nil},
		{"ssl_min_protocol_version", own, tls},
		{"ssl_max_protocol_version", own, tls},
		{"min_protocol_version", client, protocol},
		{"max_protocol_version", client, protocol},
		{"krbsrvname", client, nil},
		{"gsslib", own, nil},
		{"gssdelegation", own, nil},
		{"scram_client_key", own, nil},
		{"scram_server_key", own, nil},
		{"oauth_issuer", own, nil},
		{"oauth_client_id", own, nil},
		{"oauth_client_secret", own, nil},
		{"oauth_scope", own, nil},
		{"target_session_attrs", client, []string{"any", "read-write", "read-only", "primary", "standby", "prefer-standby"}},
		{"load_balance_hosts", own, []string{"disable", "random"}},
	}
}

// Secrets returns the keywords with secret values.
func Secrets() []string {
	return []string{"password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key"}
}

func isSecret(key string) bool { return slices.Contains(Secrets(), key) }

func names() []string {
	var all []string
	for _, k := range keywords() {
		all = append(all, k.name)
	}
	return all
}

func known(name string) bool { return slices.Contains(names(), name) }

// ForClient returns the parameters for the client. Hosts has the others.
func (p Params) ForClient() Params {
	var out Params
	for _, k := range keywords() {
		if v := p.Get(k.name); k.part == client && v != "" {
			out = append(out, Param{k.name, v})
		}
	}
	return out
}

// unknown returns the error for an unknown keyword. After a secret it may be part of that
// value: then it is quoted only if it resembles a keyword.
func unknown(name string, secret bool) error {
	if near := suggestion(name); near != "" {
		return fmt.Errorf("%q is not a libpq keyword: did you mean %s?", name, near)
	}
	if typographic(name) {
		return errTypographic
	}
	if secret || !regexp.MustCompile(`^[a-z][a-z0-9_.]{1,39}$`).MatchString(name) {
		return errors.New("the connection string has a stray word, which is not shown in case it is part of a password: put a value with spaces in single quotes; in a URL, escape special characters, " +
			"such as @ as %40")
	}
	return fmt.Errorf("%q is not a libpq keyword: write a server setting as options='-c %s=...'", name, name)
}

// suggestion returns the keyword that was probably meant, or "".
func suggestion(name string) string {
	elsewhere := map[string]string{ // the names in other clients
		"hostname": "host", "server": "host", "address": "host",
		"username": "user", "role": "user", "login": "user", "uid": "user",
		"database": "dbname", "db": "dbname",
		"pass": "password", "passwd": "password", "pwd": "password",
		"pgpass": "passfile", "password_file": "passfile",
		"timeout": "connect_timeout", "ssl": "sslmode", "tls": "sslmode", "sslca": "sslrootcert",
	}
	near, _ := typo.Nearest(name, append(names(), slices.Sorted(maps.Keys(elsewhere))...))
	if here, ok := elsewhere[near]; ok {
		return here
	}
	return near
}
