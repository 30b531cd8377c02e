package conda

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

const placeholder = "/built/at/a/long/place/that/leaves/room"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func compressed(t *testing.T, headers []tar.Header, contents map[string]string) []byte {
	t.Helper()
	var out bytes.Buffer
	packed, err := zstd.NewWriter(&out)
	must(t, err)
	files := tar.NewWriter(packed)
	for _, h := range headers {
		h.Size = int64(len(contents[h.Name]))
		must(t, files.WriteHeader(&h))
		_, err := files.Write([]byte(contents[h.Name]))
		must(t, err)
	}
	must(t, files.Close())
	must(t, packed.Close())
	return out.Bytes()
}

// aPackage has a program and a text that know their prefix, and what is not to be kept.
func aPackage(t *testing.T, more ...tar.Header) []byte {
	t.Helper()
	headers := append([]tar.Header{
		{Name: "bin/server", Mode: 0o775, Typeflag: tar.TypeReg},
		{Name: "share/server.conf", Mode: 0o664, Typeflag: tar.TypeReg},
		{Name: "lib/libq.so.5.1", Mode: 0o664, Typeflag: tar.TypeReg},
		{Name: "lib/libq.so.5", Linkname: "libq.so.5.1", Typeflag: tar.TypeSymlink},
		{Name: "lib/libq.a", Mode: 0o664, Typeflag: tar.TypeReg},
		{Name: "include/q.h", Mode: 0o664, Typeflag: tar.TypeReg},
	}, more...)
	var out bytes.Buffer
	archive := zip.NewWriter(&out)
	for name, data := range map[string][]byte{
		"metadata.json": []byte("{}"),
		"info-server-1.tar.zst": compressed(t, []tar.Header{{Name: "info/paths.json", Mode: 0o644, Typeflag: tar.TypeReg}}, map[string]string{
			"info/paths.json": `{"paths": [
				{"_path": "bin/server", "prefix_placeholder": "` + placeholder + `", "file_mode": "binary"},
				{"_path": "share/server.conf", "prefix_placeholder": "` + placeholder + `", "file_mode": "text"},
				{"_path": "lib/libq.so.5.1"}]}`,
		}),
		"pkg-server-1.tar.zst": compressed(t, headers, map[string]string{
			"bin/server":        "ELF" + placeholder + "/share:" + placeholder + "/lib\x00next\x00" + placeholder + "\x00end",
			"share/server.conf": "dir = " + placeholder + "/share\n",
			"lib/libq.so.5.1":   placeholder,
		}),
	} {
		w, err := archive.Create(name)
		must(t, err)
		_, err = w.Write(data)
		must(t, err)
	}
	must(t, archive.Close())
	return out.Bytes()
}

// serve offers one package; the first requests fail.
func serve(t *testing.T, data []byte, failures int) (*Downloader, []Package) {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "hush" || r.URL.Path != "/t/hush/forge/linux-64/server-1.conda" {
			http.NotFound(w, r)
			return
		}
		if failures > 0 {
			failures--
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write(data)
	}))
	t.Cleanup(server.Close)
	sum := sha256.Sum256(data)
	packages, err := ParseList("forge/linux-64/server-1.conda#sha256:" + hex.EncodeToString(sum[:]) + "\n")
	must(t, err)
	return &Downloader{Client: server.Client(), Locate: func(_ context.Context, channel string) (string, error) {
		return "https://me:hush@" + server.Listener.Addr().String() + "/t/hush/" + channel, nil
	}}, packages
}

func TestInstall(t *testing.T) {
	from, packages := serve(t, aPackage(t), 1)
	dir := t.TempDir()
	must(t, Install(t.Context(), from, packages, dir, "/final"))

	room := func(shorter int) string { return strings.Repeat("\x00", shorter*(len(placeholder)-len("/final"))) }
	for name, want := range map[string]string{
		"bin/server":        "ELF/final/share:/final/lib" + room(2) + "\x00next\x00/final" + room(1) + "\x00end",
		"share/server.conf": "dir = /final/share\n",
		"lib/libq.so.5":     placeholder, // nothing says that it knows its prefix
	} {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || string(got) != want {
			t.Errorf("%s: %q, %v, want %q", name, got, err, want)
		}
	}
	if info, err := os.Stat(filepath.Join(dir, "bin/server")); err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("the program's mode: %v, %v", info, err)
	}
	for _, name := range []string{"include", "lib/libq.a"} {
		if _, err := os.Stat(filepath.Join(dir, name)); !os.IsNotExist(err) {
			t.Errorf("%s was kept: %v", name, err)
		}
	}
	// What was downloaded serves the next installation too.
	from.Client, from.Locate = nil, nil
	must(t, Install(t.Context(), from, packages, t.TempDir(), "/other"))
}

func TestInstallRefuses(t *testing.T) {
	t.Run("another content than the list's", func(t *testing.T) {
		from, packages := serve(t, aPackage(t), 0)
		packages[0].SHA256 = strings.Repeat("0", 64)
		dir := t.TempDir()
		err := Install(t.Context(), from, packages, dir, "/final")
		if err == nil || !strings.Contains(err.Error(), "the list says 000") {
			t.Errorf("error %v", err)
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("unpacked %v, %v", left, err)
		}
	})
	t.Run("a package that the channel lacks, without showing the password", func(t *testing.T) {
		from, packages := serve(t, aPackage(t), 0)
		packages[0].File = "noarch/gone-1.conda"
		err := Install(t.Context(), from, packages, t.TempDir(), "/final")
		if err == nil || !strings.Contains(err.Error(), "forge/noarch/gone-1.conda from 127.0.0.1") || strings.Contains(err.Error(), "hush") {
			t.Errorf("error %v", err)
		}
	})
	t.Run("a file outside the directory", func(t *testing.T) {
		from, packages := serve(t, aPackage(t, tar.Header{Name: "bin/../../out", Mode: 0o644, Typeflag: tar.TypeReg}), 0)
		dir := filepath.Join(t.TempDir(), "in")
		must(t, os.Mkdir(dir, 0o755))
		if err := Install(t.Context(), from, packages, dir, "/final"); err == nil {
			t.Error("no error")
		}
		if _, err := os.Stat(filepath.Join(dir, "..", "out")); !os.IsNotExist(err) {
			t.Errorf("the file was written: %v", err)
		}
	})
	t.Run("a directory that programs have no room for", func(t *testing.T) {
		from, packages := serve(t, aPackage(t), 0)
		err := Install(t.Context(), from, packages, t.TempDir(), "/"+strings.Repeat("long", 20))
		if err == nil || !strings.Contains(err.Error(), "have room for") {
			t.Errorf("error %v", err)
		}
	})
}

func TestParseListNamesTheLine(t *testing.T) {
	hash := strings.Repeat("a", 64)
	for text, want := range map[string]string{
		"\n# comment\nopenssl=3\n":                      "line 3",
		"forge/noarch/y.conda#" + hash:                  "line 1",
		"forge/noarch/y.conda#sha256:abc":               "line 1",
		"forge/y.conda#sha256:" + hash:                  "line 1",
		"forge/../y.conda#sha256:" + hash:               "line 1",
		"https://x/forge/noarch/y.conda#sha256:" + hash: "line 1",
	} {
		if _, err := ParseList(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want one with %q", text, err, want)
		}
	}
}
