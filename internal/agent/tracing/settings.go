package tracing

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// Settings say where spans are sent.
type Settings struct {
	// URL is an endpoint for OTLP over HTTP; empty if nothing is sent.
	URL string
	// Headers are added to every request.
	Headers http.Header
	// Service is the service's name.
	Service string
}

// The environment variables that are used; see "OpenTelemetry Protocol Exporter" and "Environment
// Variable Specification" in OpenTelemetry's specification.
const (
	envTraces   = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
	envEndpoint = "OTEL_EXPORTER_OTLP_ENDPOINT"
	envHeaders  = "OTEL_EXPORTER_OTLP_HEADERS"
	envProtocol = "OTEL_EXPORTER_OTLP_PROTOCOL"
	envService  = "OTEL_SERVICE_NAME"
	envDisabled = "OTEL_SDK_DISABLED"
)

// FromEnviron reads the settings from OpenTelemetry's environment variables. Without an endpoint nothing is sent. An error
// names the variable and the remedy. It includes the value only if that cannot be a secret.
func FromEnviron(get func(string) string) (Settings, error) {
	s := Settings{URL: get(envTraces), Service: get(envService), Headers: http.Header{}}
	name := envTraces
	if base := get(envEndpoint); s.URL == "" && base != "" {
		name, s.URL = envEndpoint, strings.TrimSuffix(base, "/")+"/v1/traces"
	}
	if s.URL == "" || strings.EqualFold(get(envDisabled), "true") {
		return Settings{}, nil
	}
	if u, err := url.Parse(s.URL); err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return Settings{}, fmt.Errorf("%s is not an http or https URL: give one such as http://localhost:4318", name)
	}
	if p := get(envProtocol); p != "" && !strings.HasPrefix(p, "http/") {
		return Settings{}, fmt.Errorf("%s is %q, but Healer sends traces only as http/json, which collectors accept on port 4318", envProtocol, p)
	}
	if s.Service == "" {
		s.Service = "healer"
	}
	for _, pair := range strings.Split(get(envHeaders), ",") {
		if strings.TrimSpace(pair) == "" {
			continue
		}
		key, value, ok := strings.Cut(pair, "=")
		value, err := url.PathUnescape(strings.TrimSpace(value))
		key = strings.TrimSpace(key)
		if !ok || key == "" || err != nil {
			return Settings{}, fmt.Errorf("%s is not a comma-separated list of key=value pairs", envHeaders)
		}
		s.Headers.Add(key, value)
	}
	return s, nil
}
