package pgconnect

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// ErrParameter means that the server rejects a setting in the connection string. The server's
// message is left out, because the setting may be the rest of a password, as in "password=one
// two=three".
var ErrParameter = errors.New("the database does not know a parameter of the connection string, or rejects its value: " +
	"check them, and quote or escape a password that has a space or &")

// ErrNoTLS means that the server does not offer TLS, which the sslmode requires.
var ErrNoTLS = errors.New("the database has no TLS: turn on ssl in the database, " +
	"or set sslmode=disable (PGSSLMODE) to connect without encryption")

// parameterCodes are the server's errors for a setting that is unknown, has an invalid name or
// value, or cannot be changed.
var parameterCodes = []string{"42704", "42602", "22023", "55P02"}

// Explain returns the error of a failed connection attempt on one line and without any part of a
// password. It returns other errors unchanged.
func Explain(err error) error {
	if _, explained := errors.AsType[attemptsError](err); explained {
		return err
	}
	cause, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok {
		return err
	}

	rejected, ok := errors.AsType[*pgconn.PgError](err)
	if ok && (slices.Contains(parameterCodes, rejected.Code) || strings.HasPrefix(rejected.Message, "unsupported startup parameter")) {
		return ErrParameter
	}
	return connectError{cause}
}

// connectError is a pgconn.ConnectError on one line.
type connectError struct{ cause *pgconn.ConnectError }

func (e connectError) Unwrap() []error {
	if advice := e.advice(); advice != nil {
		return []error{e.cause, advice}
	}
	return []error{e.cause}
}

// Error leaves out the repetitions of pgx, which tries each address with TLS and then without.
func (e connectError) Error() string {
	attempts := slices.Compact(strings.Split(e.cause.Unwrap().Error(), "\n"))
	if rejected, ok := errors.AsType[*pgconn.PgError](e.cause); ok {
		attempts = []string{rejected.Error()}
	} else if advice := e.advice(); advice != nil {
		attempts = append(attempts, advice.Error())
	}
	return fmt.Sprintf("connect to database %q as user %q: %s", e.cause.Config.Database, e.cause.Config.User, strings.Join(attempts, "; "))
}

// advice returns the safe and the unsafe way out of a failure of TLS, or nil for another failure.
func (e connectError) advice() error {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](e.cause); ok {
		return errors.New("name the database's CA in sslrootcert (PGSSLROOTCERT), " +
			"or set sslmode=require (PGSSLMODE) without a root certificate to skip verification")
	}
	if _, ok := errors.AsType[x509.HostnameError](e.cause); ok {
		return errors.New("set host to a name in the certificate, with the address in hostaddr if necessary, " +
			"or set sslmode=verify-ca (PGSSLMODE) and sslrootcert to verify only the CA")
	}

	// pgx has no error value for this. With sslmode=prefer, an attempt without TLS has followed.
	if strings.HasSuffix(e.cause.Unwrap().Error(), "server refused TLS connection") {
		return ErrNoTLS
	}
	return nil
}

// attemptsError has the explained errors of several servers.
type attemptsError []error

func (e attemptsError) Unwrap() []error { return e }

func (e attemptsError) Error() string {
	return strings.ReplaceAll(errors.Join(e...).Error(), "\n", "; ")
}

// isRejectedLogin reports whether an explained error means that a running server does not accept
// the user, the database or the settings.
func isRejectedLogin(err error) bool {
	const failedLogin, unknownDatabase = "28", "3D"

	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok {
		return strings.HasPrefix(rejected.Code, failedLogin) || strings.HasPrefix(rejected.Code, unknownDatabase)
	}
	return errors.Is(err, ErrParameter)
}
