package textfile

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf16"
)

// Property is one assignment in a properties file.
type Property struct {
	Name string
	// Value keeps its trailing whitespace, as in Java. Kafka trims it when it parses the value.
	Value string
	Line  int // where the assignment begins, starting at 1
	// Warning says why Value is probably not what its author meant, if so. It quotes nothing, because
	// Value may be a password.
	Warning string
}

// blanks are the whitespace characters of a properties file.
const blanks = " \t\f"

// ParseProperties parses a file in the syntax of java.util.Properties, after Decode. The assignments
// are returned in file order, including those that repeat a name: in Java the last one wins. An
// error begins with the line number.
//
// github.com/magiconair/properties cannot replace this parser. It cuts a value that is continued
// after CRLF, turns an escaped surrogate pair into U+FFFD, and does not give an assignment's line.
func ParseProperties(data []byte) ([]Property, error) {
	data, err := Decode(data)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data)), "\n")
	var properties []Property
	var logical strings.Builder // the assignment, without its line continuations
	var first int
	for i, line := range lines {
		line = strings.TrimLeft(line, blanks)
		if logical.Len() == 0 {
			if line == "" || line[0] == '#' || line[0] == '!' {
				continue
			}
			first = i + 1
		}
		continued := (len(line)-len(strings.TrimRight(line, `\`)))%2 == 1
		if continued {
			line = line[:len(line)-1]
		}
		logical.WriteString(line)
		if continued && i+1 < len(lines) {
			continue
		}
		p, err := parseAssignment(logical.String())
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", first, err)
		}
		p.Line = first
		properties = append(properties, p)
		logical.Reset()
	}
	return properties, nil
}

// parseAssignment splits line at the first unescaped "=", ":" or whitespace.
func parseAssignment(line string) (p Property, err error) {
	end := 0
	for ; end < len(line) && strings.IndexByte("=:"+blanks, line[end]) < 0; end++ {
		if line[end] == '\\' {
			end++
		}
	}
	value := strings.TrimLeft(line[end:], blanks)
	if value != "" && (value[0] == '=' || value[0] == ':') {
		value = strings.TrimLeft(value[1:], blanks)
	}
	if p.Name, err = unescape(line[:end]); err == nil {
		p.Value, err = unescape(value)
	}
	switch {
	case strings.Contains(line[end:], " #") || strings.Contains(line[end:], "\t#"):
		p.Warning = `the text after # is part of the value; put a comment on its own line, or write \# to keep it`
	case windowsPath.MatchString(strings.ReplaceAll(value, `\\`, "/")):
		p.Warning = `a single backslash is not kept in the value; write \\ or / in a path`
	}
	return p, err
}

// windowsPath matches a backslash before a letter or digit that is no escape. It also matches one
// after a drive or a leading dot, where the \t of C:\temp is not meant as a tab.
var windowsPath = regexp.MustCompile(`\\[^\Wtnfru]|^([A-Za-z]\\?:|\.\.?)\\`)

// unescape replaces \t, \n, \f, \r and \uXXXX, and drops the backslash before any other character.
// text must not end in an unpaired backslash.
func unescape(text string) (string, error) {
	var out strings.Builder
	for {
		plain, rest, found := strings.Cut(text, `\`)
		out.WriteString(plain)
		if !found {
			return out.String(), nil
		}
		if rest[0] == 'u' {
			// The errors quote nothing, because text may be a password.
			c, size := UnicodeEscape(text[len(plain):])
			if size == 0 {
				return "", errors.New(`invalid escape: \u needs four hexadecimal digits; write \\ for a backslash`)
			}
			if utf16.IsSurrogate(c) {
				return "", errors.New(`unpaired surrogate in a \u escape`)
			}
			out.WriteRune(c)
			text = text[len(plain)+size:]
			continue
		}
		if at := strings.IndexByte("tnfr", rest[0]); at >= 0 {
			out.WriteByte("\t\n\f\r"[at])
		} else {
			out.WriteByte(rest[0])
		}
		text = rest[1:]
	}
}

// CheckName rejects the name of a YAML or JSON file, which would be misread as properties or TOML.
// formats names those that the caller reads.
func CheckName(name, formats string) error {
	format := map[string]string{".yaml": "YAML", ".yml": "YAML", ".json": "JSON"}[strings.ToLower(filepath.Ext(name))]
	if format != "" {
		return fmt.Errorf("%s: %s is not supported; use %s", name, format, formats)
	}
	return nil
}
