package textfile_test

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"healer/internal/file/textfile"
)

// utf16Of is text as Windows tools write it, without a mark.
func utf16Of(order binary.AppendByteOrder, text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestDecode(t *testing.T) {
	t.Parallel()
	const text = "cluster: app # Zürich, 一東京\nmode: auto\n"
	little, big := utf16Of(binary.LittleEndian, text), utf16Of(binary.BigEndian, text)
	for name, c := range map[string]struct{ raw, want, encoding string }{
		"plain":                {text, text, ""},
		"with a mark":          {"\xef\xbb\xbf" + text, text, ""},
		"Windows' line ends":   {strings.ReplaceAll(text, "\n", "\r\n"), text, ""},
		"a mark alone":         {"\xef\xbb\xbf", "", ""},
		"nothing":              {"", "", ""},
		"a code page":          {"# Z\xfcrich\n", "# Z\xfcrich\n", ""},
		"a stray zero":         {"cluster: app\x00\n", "cluster: app\x00\n", ""},
		"UTF-16, marked":       {"\xff\xfe" + little, "", "UTF-16"},
		"big-endian, marked":   {"\xfe\xff" + big, "", "UTF-16"},
		"UTF-16, unmarked":     {little, "", "UTF-16LE"},
		"big-endian, unmarked": {big, "", "UTF-16BE"},
		"UTF-32":               {"\xff\xfe\x00\x00c\x00\x00\x00", "", "UTF-32"},
	} {
		got, err := textfile.Decode([]byte(c.raw))
		if string(got) != c.want {
			t.Errorf("%s: %q", name, got)
		}
		wrong, is := errors.AsType[*textfile.EncodingError](err)
		if is != (c.encoding != "") || (is && wrong.Encoding != c.encoding) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestReadNamesTheFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("\xff\xfeh\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := textfile.Read(path)
	if want := path + " is saved as UTF-16 and not as UTF-8: save it as UTF-8 in the editor, or convert it: iconv -f UTF-16 -t UTF-8 " + path + " >new"; err == nil || err.Error() != want {
		t.Errorf("got %v\nwant %s", err, want)
	}
	if _, err := textfile.Read(path + "x"); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}
