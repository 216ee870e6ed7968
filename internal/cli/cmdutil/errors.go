package cmdutil

import "github.com/oncemq/oncemq/internal/adminclient"

// ErrInterrupted means that a signal stopped a command early. The work up to that point is
// complete: every record sent was acknowledged, and every record read was printed.
var ErrInterrupted = adminclient.ErrInterrupted

// Failure wraps an error of a command's work. Any other error is a usage error.
type Failure struct{ error }

func (f Failure) Unwrap() error { return f.error }

// Failed wraps err in a Failure. It returns nil for nil.
func Failed(err error) error {
	if err == nil {
		return nil
	}
	return Failure{err}
}
