package console

import (
	"embed"
	"net/http"
	"path"
)

//go:embed page
var page embed.FS

// policy lets the page load its own files and send requests to its own agent, nothing else.
// In a browser that supports trusted types it also forbids scripts to turn text into markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// part is a file of the page.
type part struct {
	kind string
	body []byte
}

// parts returns all files of the page by name.
func parts() map[string]part {
	types := map[string]string{
		".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8",
		".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml",
	}
	out := map[string]part{}
	files, err := page.ReadDir("page")
	for _, f := range files {
		var p part
		p.body, err = page.ReadFile("page/" + f.Name())
		if err != nil {
			break
		}
		p.kind = types[path.Ext(f.Name())]
		if p.kind != "" {
			out[f.Name()] = p
		}
	}
	if err != nil {
		panic("console: the embedded page cannot be read: " + err.Error())
	}
	return out
}

// Handler serves the page, and each of its files by the path value {file} of the route.
func Handler() http.Handler {
	all := parts()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("file")
		if name == "" {
			name = "index.html"
		}
		p, ok := all[name]
		if !ok {
			http.NotFound(w, r)
			return
		}
		h := w.Header()
		h.Set("Content-Type", p.kind)
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("X-Frame-Options", "DENY")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		_, _ = w.Write(p.body) // an error means that the client has disconnected
	})
}
