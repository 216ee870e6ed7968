package textfile

import (
	"maps"
	"slices"
	"strings"
)

// FormatProperties returns a file from which ParseProperties reads the same properties.
func FormatProperties(properties map[string]string) []byte {
	inValue := strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`, "\f", `\f`, "\x00", `\u0000`)
	inName := strings.NewReplacer(" ", `\ `, "=", `\=`, ":", `\:`, "#", `\#`, "!", `\!`)
	var file []byte
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		value := strings.ReplaceAll(inValue.Replace(properties[name]), " #", ` \#`) // see Property.Warning
		if strings.HasPrefix(value, " ") {
			value = `\` + value
		}
		file = append(file, inName.Replace(inValue.Replace(name))+"="+value+"\n"...)
	}
	return file
}

// ShellWord returns text as one argument of a command that a user can paste into a shell.
func ShellWord(text string) string {
	special := func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("%+,-./:=@_", c)
	}
	if text != "" && !strings.ContainsFunc(text, special) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
