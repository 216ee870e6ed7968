package recordfmt

import (
	"errors"
	"fmt"
	"strconv"
)

// Unescape replaces \n, \r, \t, \\ and \xHH with their bytes, as kcat does in separators and
// formats. Its errors are usage errors.
func Unescape(text string) ([]byte, error) {
	out := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		if text[i] != '\\' {
			out = append(out, text[i])
			continue
		}
		b, length, err := parseEscape(text[i:])
		if err != nil {
			return nil, err
		}
		out = append(out, b)
		i += length - 1
	}
	return out, nil
}

// parseEscape parses the escape sequence at the start of text and returns its byte and its length.
func parseEscape(text string) (b byte, length int, err error) {
	if len(text) < 2 {
		return 0, 0, errors.New(`trailing \: write \\ for a backslash`)
	}
	switch text[1] {
	case 'n':
		return '\n', 2, nil
	case 'r':
		return '\r', 2, nil
	case 't':
		return '\t', 2, nil
	case '\\':
		return '\\', 2, nil
	case 'x':
		if len(text) >= 4 {
			if n, err := strconv.ParseUint(text[2:4], 16, 8); err == nil {
				return byte(n), 4, nil
			}
		}
		return 0, 0, errors.New(`\x needs two hexadecimal digits`)
	default:
		return 0, 0, fmt.Errorf(`unknown escape \%c: must be \n, \r, \t, \\ or \xHH`, text[1])
	}
}

// ParseSeparator parses a key separator, which must not be empty. Its errors are usage errors.
func ParseSeparator(text string) ([]byte, error) {
	separator, err := Unescape(text)
	if err != nil {
		return nil, err
	}
	if len(separator) == 0 {
		return nil, errors.New("separator must not be empty")
	}
	return separator, nil
}
