package conda

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// Install unpacks the packages to dir, which will be moved to prefix before anything in it
// runs. Only what programs need to run is kept: bin, lib and share, without static
// libraries.
func Install(ctx context.Context, d *Downloader, packages []Package, dir, prefix string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	for _, p := range packages {
		data, err := d.get(ctx, p)
		if err != nil {
			return err
		}
		if err := unpack(root, data, prefix); err != nil {
			return fmt.Errorf("unpack %s: %w", p.Name(), err)
		}
	}
	return nil
}

// built tells of one file which prefix it was built with.
type built struct {
	Path        string `json:"_path"`
	Placeholder string `json:"prefix_placeholder"`
	Mode        string `json:"file_mode"` // "text" or "binary"
}

// unpack reads a package: a zip file of two compressed tar files, one with the files and
// one that describes them.
func unpack(root *os.Root, data []byte, prefix string) error {
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return err
	}
	files := map[string]built{}
	err = eachFile(archive, "info-", func(h *tar.Header, content io.Reader) error {
		if h.Name != "info/paths.json" {
			return nil
		}
		var listed struct{ Paths []built }
		if err := json.NewDecoder(content).Decode(&listed); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
		for _, f := range listed.Paths {
			files[f.Path] = f
		}
		return nil
	})
	if err != nil {
		return err
	}
	return eachFile(archive, "pkg-", func(h *tar.Header, content io.Reader) error {
		if !wanted(h.Name) {
			return nil
		}
		if err := write(root, h, content, files[h.Name], prefix); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
		return nil
	})
}

// eachFile calls do for everything in the one tar file whose name begins with part.
func eachFile(archive *zip.Reader, part string, do func(*tar.Header, io.Reader) error) error {
	for _, member := range archive.File {
		if !strings.HasPrefix(member.Name, part) || !strings.HasSuffix(member.Name, ".tar.zst") {
			continue
		}
		compressed, err := member.Open()
		if err != nil {
			return err
		}
		defer func() { _ = compressed.Close() }()
		plain, err := zstd.NewReader(compressed)
		if err != nil {
			return err
		}
		defer plain.Close()
		for files := tar.NewReader(plain); ; {
			h, err := files.Next()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			if err := do(h, files); err != nil {
				return err
			}
		}
	}
	return fmt.Errorf("there is no %s*.tar.zst in it", part)
}

func wanted(name string) bool {
	top, _, _ := strings.Cut(name, "/")
	return (top == "bin" || top == "lib" || top == "share") && path.Ext(name) != ".a"
}

func write(root *os.Root, h *tar.Header, content io.Reader, from built, prefix string) error {
	if h.Typeflag == tar.TypeDir {
		return root.MkdirAll(h.Name, 0o755)
	}
	if err := root.MkdirAll(path.Dir(h.Name), 0o755); err != nil {
		return err
	}
	switch h.Typeflag {
	case tar.TypeSymlink:
		return root.Symlink(h.Linkname, h.Name)
	case tar.TypeLink:
		return root.Link(h.Linkname, h.Name)
	case tar.TypeReg:
	default:
		return fmt.Errorf("a file of the type %q", h.Typeflag)
	}
	data, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	if from.Placeholder != "" {
		data, err = relocate(data, from, prefix)
		if err != nil {
			return err
		}
	}
	mode := fs.FileMode(0o644)
	if h.Mode&0o100 != 0 {
		mode = 0o755
	}
	return root.WriteFile(h.Name, data, mode)
}

// relocate replaces the prefix that a file was built with. What a program holds keeps its
// place: each string that got shorter is filled up with zero bytes.
func relocate(data []byte, from built, prefix string) ([]byte, error) {
	old, now := []byte(from.Placeholder), []byte(prefix)
	if from.Mode != "binary" {
		return bytes.ReplaceAll(data, old, now), nil
	}
	if len(now) > len(old) {
		return nil, fmt.Errorf("the directory %s is longer than the %d bytes that programs have room for", prefix, len(old))
	}
	for at := 0; ; {
		next := bytes.Index(data[at:], old)
		if next < 0 {
			return data, nil
		}
		at += next
		end := len(data)
		if zero := bytes.IndexByte(data[at:], 0); zero >= 0 {
			end = at + zero
		}
		shorter := bytes.ReplaceAll(data[at:end], old, now)
		clear(data[at+copy(data[at:end], shorter) : end])
		at = end
	}
}
