package conninfo

import (
	"os/exec"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// nowhere is a socket that does not exist, so that libpq can check a string without
// connecting.
const nowhere = "host=/nonexistent "

// TestAcceptsTheSameAsLibpq has strings that connect to nothing, and whether libpq
// accepts them. If psql is installed, it is checked too; some strings need a newer libpq.
func TestAcceptsTheSameAsLibpq(t *testing.T) {
	psql, err := exec.LookPath("psql")
	if err != nil {
		psql = ""
	}
	for _, c := range []struct {
		dsn   string
		taken bool
		young bool
	}{
		{nowhere + "port=5432 dbname=app user=u password='a b' passfile=/p connect_timeout=3", true, false},
		{nowhere + "client_encoding=auto options='-c geqo=off' application_name=a fallback_application_name=b", true, false},
		{nowhere + "keepalives=1 keepalives_idle=5 keepalives_interval=2 keepalives_count=3 tcp_user_timeout=100", true, false},
		{nowhere + "sslmode=verify-full sslcompression=0 sslcert=/c sslkey=/k sslpassword=x sslrootcert=/r sslcrl=/l sslcrldir=/d sslsni=1", true, false},
		{nowhere + "requirepeer=postgres ssl_min_protocol_version=TLSv1.2 ssl_max_protocol_version=tlsv1.3", true, false},
		{nowhere + "krbsrvname=p target_session_attrs=read-write channel_binding=prefer replication=database", true, false},
		{nowhere + "sslcertmode=allow require_auth=scram-sha-256,md5 gssdelegation=0 load_balance_hosts=random", true, true},
		{nowhere + "sslnegotiation=postgres min_protocol_version=3.0 max_protocol_version=latest", true, true},
		{nowhere + "scram_client_key='' scram_server_key='' oauth_issuer='' oauth_client_id='' oauth_client_secret='' oauth_scope='' sslkeylogfile=''", true, true},
		{"postgresql://u:p%40ss@%2Fnonexistent:5433/app?connect_timeout=10&application_name=a", true, false},
		{"postgresql:///app?host=/nonexistent&port=5433", true, false},
		{"postgres://%2Fnonexistent,%2Fnonexistent:5433/app", true, false},
		{nowhere + `password=a\ b dbname = 'it\'s'user=u`, true, false},

		{nowhere + "hostname=a", false, false},
		{nowhere + "username=u", false, false},
		{nowhere + "HOST=a", false, false},
		{nowhere + "statement_timeout=5", false, false},
		{nowhere + "pool_max_conns=5", false, false},
		{nowhere + "dbname", false, false},
		{nowhere + "dbname=my db", false, false},
		{nowhere + "password='open", false, false},
		{nowhere + "=x", false, false},
		{nowhere + "port=0", false, false},
		{nowhere + "port=65536", false, false},
		{nowhere + "port=5432,5433", false, false},
		{"host=/nonexistent,/nonexistent port=1,2,3", false, false},
		{"host=/nonexistent hostaddr=127.0.0.1,127.0.0.1", false, false},
		{nowhere + "sslmode=on", false, false},
		{nowhere + "sslmode=''", false, false},
		{nowhere + "ssl_min_protocol_version=1.2", false, false},
		{nowhere + "ssl_min_protocol_version=TLSv1.3 ssl_max_protocol_version=TLSv1.2", false, false},
		{nowhere + "target_session_attrs=master", false, false},
		{nowhere + "channel_binding=yes", false, false},
		{nowhere + "load_balance_hosts=yes", false, true},
		{nowhere + "require_auth=md5,!none", false, true},
		{nowhere + "require_auth=md5,md5", false, true},
		{nowhere + "sslnegotiation=direct", false, true},
		{nowhere + "min_protocol_version=latest max_protocol_version=3.0", false, true},
		{"postgresql://%2Fnonexistent/app?hostname=a", false, false},
		{"postgresql://%2Fnonexistent/app?sslmode", false, false},
		{"postgresql://%2Fnonexistent/app?port=1=2", false, false},
		{"postgresql://%2Fnonexistent/a%zz", false, false},
		{"postgresql://[::1/app", false, false},
		{"postgresql://[::1]x/app", false, false},
	} {
		if _, err := Parse(c.dsn); (err == nil) != c.taken {
			t.Errorf("%s: %v; libpq takes it: %v", c.dsn, err, c.taken)
		}
		if psql == "" || c.young {
			continue
		}
		said, _ := exec.CommandContext(t.Context(), psql, "-X", "-w", "-d", c.dsn, "-c", "").CombinedOutput()
		if taken := strings.Contains(string(said), "/nonexistent/.s.PGSQL."); taken != c.taken {
			t.Errorf("%s: this psql takes it: %v (%s)", c.dsn, taken, said)
		}
	}
}

// TestErrorsNameTheKeyword has typical mistakes with their errors.
func TestErrorsNameTheKeyword(t *testing.T) {
	for dsn, want := range map[string]string{
		"hostname=10.0.0.1 dbname=app":                `"hostname" is not a libpq keyword: did you mean host?`,
		"host=a password=s3cret username=u":           `"username" is not a libpq keyword: did you mean user?`,
		"host=a databse=app":                          `did you mean dbname?`,
		"HOST=a":                                      `did you mean host?`,
		"host=a prot=5432":                            `did you mean port?`,
		"host=a statement_timeout=5":                  `options='-c statement_timeout=...'`,
		"“host=a dbname=app”":                         `typographic quotes`,
		"host=“a” dbname=app":                         `typographic quotes`,
		"host=a\u00a0dbname=app":                      `typographic quotes`,
		"host=a password=my s3cret=x":                 `single quotes`,
		"host=a password=my s3cret":                   `single quotes`,
		"postgres://u:my/s3?cret=x@h/app":             `@ as %40`,
		"postgres://u@h/app?password=a&s3cret=x@y":    `single quotes`,
		"host=a sslmode=s3cret":                       `sslmode must be one of disable, allow`,
		"host=a port=s3cret":                          `port is not a number`,
		"hostaddr=s3cret":                             `hostaddr is not a numeric address`,
		"postgres://u:s3cret@h/app?connect_timeout=x": `connect_timeout is not an integer`,
	} {
		_, err := Parse(dsn)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3") {
			t.Errorf("%s: %v; want %q and no secret", dsn, err, want)
		}
	}
}

// TestStringRoundTrip renders any values and parses them again.
func TestStringRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.StringMatching(`[ -~]{0,12}`)
		p := Params{{"host", "h"}}
		for _, key := range []string{"user", "password", "dbname", "options", "application_name", "sslcert"} {
			p = p.With(key, value.Draw(t, key))
		}
		again, err := Parse(p.String())
		if err != nil {
			t.Fatalf("%s: %v", p, err)
		}
		for _, w := range p {
			if again.Get(w.Key) != w.Value {
				t.Fatalf("%s: %s is read back as %q", p, w.Key, again.Get(w.Key))
			}
		}
	})
}

func TestHosts(t *testing.T) {
	for dsn, want := range map[string][]Host{
		"dbname=app":                             {{"", "", 5432}},
		"host=a":                                 {{"a", "", 5432}},
		"hostaddr=10.0.0.1 port=6432":            {{"10.0.0.1", "10.0.0.1", 6432}},
		"host=a hostaddr=10.0.0.1":               {{"a", "10.0.0.1", 5432}},
		"host=a,b port=1":                        {{"a", "", 1}, {"b", "", 1}},
		"host=a,b port=,2":                       {{"a", "", 5432}, {"b", "", 2}},
		"host=a,b hostaddr=10.0.0.1,::1":         {{"a", "10.0.0.1", 5432}, {"b", "::1", 5432}},
		"postgres://a:1,b/app":                   {{"a", "", 1}, {"b", "", 5432}},
		"postgres://[2001:db8::1]:6432,[::1]/db": {{"2001:db8::1", "", 6432}, {"::1", "", 5432}},
	} {
		p, err := Parse(dsn)
		if err != nil {
			t.Errorf("%s: %v", dsn, err)
			continue
		}
		got, err := p.Hosts()
		if err != nil || len(got) != len(want) {
			t.Errorf("%s: %v, %v; want %v", dsn, got, err, want)
			continue
		}
		for i := range got {
			if got[i] != want[i] {
				t.Errorf("%s: %v, want %v", dsn, got, want)
			}
		}
	}
}

func TestService(t *testing.T) {
	const file = "# comment\n[other]\nhost=x\n\n[mesh]\nhost=a\nport=6432\ndbname=app\nuser=them\n[mesh]\nhost=late\n[bad]\nhostname=a\n[deep]\nservice=mesh\n"
	got, err := Params{{"user", "me"}}.FromService("mesh", file)
	if err != nil || got.String() != "host=a port=6432 dbname=app user=me" {
		t.Errorf("%s, %v", got, err)
	}
	for name, want := range map[string]string{"none": "not defined in the service file", "bad": "did you mean host", "deep": "refers to another"} {
		if _, err := (Params{}).FromService(name, file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", name, err, want)
		}
	}
}

// TestStoredStringsMayBeYounger: a subscription was created by the server's own libpq,
// which may be newer.
func TestStoredStringsMayBeYounger(t *testing.T) {
	p, err := ParseStored("host=a dbname=app of_2031=x")
	if err != nil || p.Get("host") != "a" || len(p.ForClient()) != 0 {
		t.Errorf("%v, %v", p, err)
	}
}
