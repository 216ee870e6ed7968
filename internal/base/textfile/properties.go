package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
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

// ParseProperties parses a file in the syntax of java.util.Properties, after Decode. A file that is
// not valid UTF-8 is read as ISO 8859-1, Java's encoding for it.
//
// The assignments are returned in file order, including those that repeat a name: in Java the last
// one wins. An error wraps ErrEncoding, or begins with the line number.
func ParseProperties(data []byte) ([]Property, error) {
	data, err := Decode(data)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(toUTF8(data)), "\n")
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

// toUTF8 returns data if it is valid UTF-8, and converts it from ISO 8859-1 otherwise.
func toUTF8(data []byte) string {
	if utf8.Valid(data) {
		return string(data)
	}
	var text strings.Builder
	for _, b := range data {
		text.WriteRune(rune(b))
	}
	return text.String()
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
			c, size, err := unicodeEscape(text[len(plain):])
			if err != nil {
				return "", err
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

// unicodeEscape parses the \uXXXX at the start of text, or two that form a surrogate pair. Its
// errors quote nothing, because text may be a password.
func unicodeEscape(text string) (c rune, size int, err error) {
	const length = len(`\uXXXX`)
	unit := func(text string) (rune, bool) {
		if len(text) < length || !strings.HasPrefix(text, `\u`) {
			return 0, false
		}
		n, err := strconv.ParseUint(text[2:length], 16, 16)
		return rune(n), err == nil
	}
	c, ok := unit(text)
	switch {
	case !ok:
		return 0, 0, errors.New(`invalid escape: \u needs four hexadecimal digits; write \\ for a backslash`)
	case !utf16.IsSurrogate(c):
		return c, length, nil
	}
	second, _ := unit(text[length:])
	if c = utf16.DecodeRune(c, second); c == unicode.ReplacementChar {
		return 0, 0, errors.New(`unpaired surrogate in a \u escape`)
	}
	return c, 2 * length, nil
}

// yamlStructure matches the start of a YAML document, or a key with indented lines below it.
var yamlStructure = regexp.MustCompile(`(?m)^---\s*$|^[\w.-]+:[ \r]*\n +\S`)

// OtherFormat returns "JSON" or "YAML" if a file's name or content suggests that format, and ""
// otherwise. It is only a hint for messages, because flat YAML is also a valid properties file.
func OtherFormat(name string, content []byte) string {
	switch extension := strings.ToLower(filepath.Ext(name)); {
	case extension == ".json" || bytes.HasPrefix(bytes.TrimSpace(content), []byte("{")):
		return "JSON"
	case extension == ".yaml" || extension == ".yml" || extension != ".properties" && yamlStructure.Match(content):
		return "YAML"
	}
	return ""
}
