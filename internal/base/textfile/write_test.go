package textfile

import (
	"testing"
	"unicode/utf8"
)

func FuzzFormattedPropertiesAreReadBack(f *testing.F) {
	for _, text := range []string{"a", ` "é\ #=;\`, "=:!\r\n\t\f\x00", `\u0041`} {
		f.Add(text, text)
	}
	f.Fuzz(func(t *testing.T, name, value string) {
		name = "a." + name
		got, err := ParseProperties(FormatProperties(map[string]string{name: value}))
		if utf8.ValidString(name) && utf8.ValidString(value) && (err != nil || len(got) != 1 || got[0].Name != name || got[0].Value != value || got[0].Line != 1) {
			t.Errorf("read back %+v, %v", got, err)
		}
	})
}

func TestShellWord(t *testing.T) {
	for text, want := range map[string]string{"User:a-1,b": "User:a-1,b", "": "''", "*": "'*'", "it's $(a)": `'it'\''s $(a)'`} {
		if got := ShellWord(text); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", text, got, want)
		}
	}
}
