package adminclient

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestHedgedSkipsBrokersThatCloseTheConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for closing := range closedAttemptsMax + 1 {
			attempts := 0
			_, err := Hedged(t.Context(), func(context.Context) (struct{}, error) {
				attempts++
				if attempts <= closing {
					return struct{}{}, &kgo.ErrFirstReadEOF{}
				}
				return struct{}{}, nil
			})

			if want := closing == closedAttemptsMax; (err != nil) != want {
				t.Errorf("with %d closed connections: failed = %t, want %t", closing, err != nil, want)
			}
		}
	})
}
