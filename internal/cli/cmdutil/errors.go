package cmdutil

import "github.com/oncemq/oncemq/internal/adminclient"

// ErrInterrupted means that a signal stopped a command early. The work up to that point is
// complete: every record sent was acknowledged, and every record read was printed.
var ErrInterrupted = adminclient.ErrInterrupted

// Failure marks a runtime error. Any unmarked error is a usage error.
type Failure struct{ error }

func (f Failure) Unwrap() error { return f.error }

// Failed marks err as a runtime failure, as opposed to a usage error. It returns nil for nil.
func Failed(err error) error {
	if err == nil {
		return nil
	}
	return Failure{err}
}
