package adminclient

import (
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A broker at a connection limit closes the connection without a response.
func TestClosedConnectionSuggestsConnectionLimit(t *testing.T) {
	for _, cause := range []error{new(kgo.ErrFirstReadEOF), &net.OpError{Err: io.EOF}, &net.OpError{Err: syscall.ECONNRESET}} {
		if err := Simplify(cause); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "connection limit") {
			t.Errorf("Simplify(%#v) = %v, want ErrUnreachable with the connection limit as a possible cause", cause, err)
		}
	}
}
