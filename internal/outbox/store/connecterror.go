package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// connectError is a pgconn.ConnectError on one line.
type connectError struct{ cause *pgconn.ConnectError }

func (e connectError) Unwrap() error { return e.cause }

// Error leaves out the repetitions of pgx, which tries each address with TLS and then without.
func (e connectError) Error() string {
	attempts := slices.Compact(strings.Split(e.cause.Unwrap().Error(), "\n"))
	if rejected, ok := errors.AsType[*pgconn.PgError](e.cause); ok {
		attempts = []string{rejected.Error()}
	}
	return fmt.Sprintf("connect to database %q as user %q: %s", e.cause.Config.Database, e.cause.Config.User, strings.Join(attempts, "; "))
}

// explainConnectError returns other errors unchanged.
func explainConnectError(err error) error {
	const undefinedObject = "42704"

	cause, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok {
		return err
	}

	// The name of an unknown parameter may be the rest of a password, as in "password=one
	// two=three".
	rejected, ok := errors.AsType[*pgconn.PgError](err)
	if ok && (rejected.Code == undefinedObject || strings.HasPrefix(rejected.Message, "unsupported startup parameter")) {
		return setupErrorf("the database does not know a parameter of the connection string: check their names, " +
			"and quote or escape a password that has a space or &")
	}
	return connectError{cause}
}
