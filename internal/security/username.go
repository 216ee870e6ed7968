package security

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// UserNameBytesMax limits the name of a user.
const UserNameBytesMax = 255

// CheckUserName returns an error if a client must not log in under this name.
func CheckUserName(name string) error {
	switch {
	case name == "":
		return errors.New("user name is empty")
	case len(name) > UserNameBytesMax:
		return fmt.Errorf("user name is longer than %d bytes", UserNameBytesMax)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return errors.New("user name has control characters or is not UTF-8")
	case User(name) == Anonymous || name == "*":
		return fmt.Errorf("user name %s is reserved", name)
	}
	return nil
}
