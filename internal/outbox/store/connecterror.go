package store

import (
	"errors"

	"github.com/oncemq/oncemq/internal/outbox/pgconnect"
)

// explainConnectError returns other errors unchanged.
func explainConnectError(err error) error {
	err = pgconnect.Explain(err)
	if errors.Is(err, pgconnect.ErrParameter) {
		return SetupError{err}
	}
	return err
}
