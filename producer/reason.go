package producer

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/twmb/franz-go/pkg/kerr"
)

// reasonRunesMax limits the part of a broker's message that an error keeps.
const reasonRunesMax = 400

// reasonOf returns a broker's error message as one printable line, or "" if there is none.
func reasonOf(message *string) string {
	if message == nil {
		return ""
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, fmt.Sprintf("%.*s", reasonRunesMax, *message))
}

// reasonedError is a Kafka error with the broker's message in place of the code's description.
// franz-go drops that message, although one code can have many causes.
type reasonedError struct {
	code   *kerr.Error
	reason string
}

func withReason(code *kerr.Error, reason string) error {
	if reason == "" {
		return code
	}
	return &reasonedError{code, reason}
}

func (e *reasonedError) Error() string { return e.code.Message + ": " + e.reason }

func (e *reasonedError) Unwrap() error { return e.code }
