package node

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/controller"
)

func TestUnknownOutcomeIsRetriedUpToALimit(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		unknown, attempts int
		then, want        error
	}{
		{0, 1, nil, nil},
		{1, 2, context.Canceled, context.Canceled},
		{unknownOutcomesMax - 1, unknownOutcomesMax, nil, nil},
		{unknownOutcomesMax, unknownOutcomesMax, nil, controller.ErrOutcomeUnknown},
	} {
		attempts := 0
		err := repeatWhileUnknown(t.Context(), func(context.Context) error {
			if attempts++; attempts <= test.unknown {
				return fmt.Errorf("record static settings: %w", controller.ErrOutcomeUnknown)
			}
			return test.then
		})
		if !errors.Is(err, test.want) || attempts != test.attempts {
			t.Errorf("%d unknown outcomes: %v after %d attempts, want %v after %d", test.unknown, err, attempts, test.want, test.attempts)
		}
	}
}
