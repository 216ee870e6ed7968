package settings

import (
	"fmt"
	"strings"
)

// superUsers is the only setting whose value is free text.
const superUsers = "super.users"

// superUsersBytesMax leaves room for some hundred certificate subjects.
const superUsersBytesMax = 16 << 10

// SplitSuperUsers returns the principals in a value of super.users. As in Kafka, semicolons separate
// them, because the subject of a certificate has commas.
func SplitSuperUsers(value string) (principals []string) {
	for p := range strings.SplitSeq(value, ";") {
		if p = strings.TrimSpace(p); p != "" {
			principals = append(principals, p)
		}
	}
	return principals
}

// checkSuperUsers also rejects what Kafka accepts but no client could match, which would show only
// after a lock-out.
func checkSuperUsers(value string) error {
	if len(value) > superUsersBytesMax {
		return fmt.Errorf("must be at most %d bytes long", superUsersBytesMax)
	}
	for _, p := range SplitSuperUsers(value) {
		if name, ok := strings.CutPrefix(p, "User:"); !ok || name == "" || name == "*" || strings.Contains(name, ",User:") {
			return fmt.Errorf("must be principals separated by semicolons, such as User:alice;User:bob, got %.100q", p)
		}
	}
	return nil
}
