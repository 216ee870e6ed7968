package secret

import (
	"regexp"
	"strconv"
	"strings"
)

var (
	// assignment splits an input into its flag, the name that it assigns to, and the value. Only the
	// value is always present, as in --set=NAME=VALUE, -XNAME=VALUE, --flag=VALUE and VALUE.
	assignment = regexp.MustCompile(`(?s)^(-+[\w.-]+=|-\w)?(?:\s*([\w.-]+)\s*=)?(.*)$`)
	secretName = regexp.MustCompile(`(?i)pass(w|phrase)|secret([^-]|$)|jaas|user[._]info|keystore[._]key|key[._]pem|certificate[._]chain|truststore[._]certificates`)
	fileName   = regexp.MustCompile(`(?i)[._-]file$`)
)

// Assigned returns the name of the setting or flag to which an input such as --set=NAME=VALUE gives
// a secret, or "" if it is no such assignment. It goes by the name, so it also covers the settings
// of other programs.
func Assigned(input string) (name string) {
	parts := assignment.FindStringSubmatch(input)
	for _, name := range []string{strings.TrimSuffix(parts[1], "="), parts[2]} {
		if secretName.MatchString(name) && !fileName.MatchString(name) {
			return name
		}
	}
	return ""
}

// RedactText returns text without the secrets among inputs, which are the arguments, variables or
// settings that text may quote. Secrets are the values that Assigned finds, and what HideInURL hides.
func RedactText(text string, inputs []string) string {
	for _, input := range inputs {
		text = redactInput(text, input)
	}
	return text
}

// Redact is RedactText for an error, which may be nil. The result wraps err.
func Redact(err error, inputs []string) error {
	if err == nil {
		return nil
	}

	text := RedactText(err.Error(), inputs)
	if text == err.Error() {
		return err
	}
	return &redactedError{text, err}
}

func redactInput(text, input string) string {
	if name := Assigned(input); name != "" {
		_, value, _ := strings.Cut(input, name)
		return replace(text, name+value, name+"="+Hidden)
	}

	value := assignment.FindStringSubmatch(input)[3]
	hidden := HideInURL(value)
	if hidden == value {
		return text
	}

	// An error may quote the URL without its scheme, or as a cleaned path. So the match begins at the
	// delimiter before the secret.
	start := 0
	for start+1 < min(len(value), len(hidden)) && value[:start+2] == hidden[:start+2] {
		start++
	}
	text = replace(text, value[start:], hidden[start:])

	// A list of addresses is split at the commas of a password too, and its items are quoted.
	for item := range strings.SplitSeq(value, ",") {
		text = strings.ReplaceAll(text, strconv.Quote(item), strconv.Quote(Hidden))
	}
	return text
}

// replace replaces old in text, also where it is escaped as in a quoted string.
func replace(text, old, with string) string {
	quoted := strconv.Quote(old)
	return strings.NewReplacer(old, with, quoted[1:len(quoted)-1], with).Replace(text)
}

// redactedError is an error whose text has no secrets.
type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }
