package config_test

import (
	"strings"
	"testing"

	"healer/config"
)

func TestBooleansAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	const cluster = `cluster: app
nats: {url: "nats://10.0.0.9"}
nodes: [{name: n1, dsn: "host=10.0.0.1", gossip: "10.0.0.1:7941", api: "10.0.0.1:8081"}]
profile: hands_off
`
	parse := func(line string) (*config.Config, error) {
		return config.Parse("healer.yaml", []byte(cluster+line), nil)
	}
	for want, words := range map[bool]string{true: `true True TRUE tRue "True" Yes ON`, false: "False FALSE no Off"} {
		for word := range strings.FieldsSeq(words) {
			c, err := parse("ddl_triggers: " + word)
			if err != nil || c.Schema.Triggers != want {
				t.Errorf("%s is not read as %t: %v", word, want, err)
			}
		}
	}
	if _, err := parse("ddl_triggers: Maybe"); err == nil || !strings.Contains(err.Error(), `"Maybe" is neither`) {
		t.Errorf("Maybe: got %v", err)
	}
	if c, err := parse("verification: {mode: OFF}"); err != nil || c.Verification.Mode != config.VerifyOff {
		t.Errorf("OFF is not read as off: %v", err)
	}
}
