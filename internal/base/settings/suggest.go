package settings

import (
	"fmt"
	"slices"
	"strings"
)

// UnknownError reports a name that is not a setting.
type UnknownError struct {
	name  string
	known []Setting
}

// Error suggests a similar name, which takes a comparison with every known one.
func (e *UnknownError) Error() string {
	names := make([]string, len(e.known))
	for i := range e.known {
		names[i] = e.known[i].Name
	}
	return e.Brief() + Suggest(e.name, names)
}

// Brief is Error without the suggestion.
func (e *UnknownError) Brief() string { return fmt.Sprintf("unknown setting %.100s", e.name) }

// suggestBytesMax is the longest name that gets a suggestion. It bounds the cost of Suggest.
const suggestBytesMax = 200

// Suggest returns a ": did you mean X?" suffix for an error about an unknown name. X is the closest
// of names, which must not be empty; names that have name as a prefix are preferred. It returns ""
// if more than half of the characters would have to change, or name exceeds 200 bytes.
func Suggest(name string, names []string) string {
	if len(name) > suggestBytesMax {
		return ""
	}
	name = strings.ToLower(name)
	prefixed := slices.DeleteFunc(slices.Clone(names), func(other string) bool { return !strings.HasPrefix(strings.ToLower(other), name) })
	if len(prefixed) > 0 {
		names = prefixed
	}
	nearest, fewest := "", 0
	for i, other := range names {
		if changes := editDistance(name, strings.ToLower(other)); i == 0 || changes < fewest {
			nearest, fewest = other, changes
		}
	}
	if len(prefixed) == 0 && 2*fewest > max(len(name), len(nearest)) {
		return ""
	}
	return ": did you mean " + nearest + "?"
}

// editDistance returns the Levenshtein distance between a and b, in bytes.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			replace := diagonal
			if a[i] != b[j] {
				replace++
			}
			diagonal = row[j+1]
			row[j+1] = min(replace, row[j]+1, diagonal+1)
		}
	}
	return row[len(b)]
}
