package node

import (
	"errors"
	"fmt"
	"testing"
)

// A rejection keeps its sentinel error and its text on the node that forwarded the command.
func TestRejectionsRoundTrip(t *testing.T) {
	t.Parallel()
	for _, kind := range rejectionCodes[2:] {
		err := fmt.Errorf("%w: because", kind)
		var p leaderResponse
		p.setRejection(err)
		if got := p.rejection(); !errors.Is(got, kind) || got.Error() != err.Error() {
			t.Errorf("round trip of %v = %v", err, got)
		}
	}
	var p leaderResponse
	p.setRejection(errors.New("new"))
	if got := p.rejection(); got == nil || got.Error() != "new" {
		t.Errorf("round trip of an error without a code = %v, want new", got)
	}
	for _, number := range []int{-1, len(rejectionCodes), 1 << 30} {
		if (&leaderResponse{Rejection: number}).rejection() == nil {
			t.Errorf("rejection code %d decodes to nil", number)
		}
	}
	if (&leaderResponse{}).rejection() != nil {
		t.Error("empty response decodes to a rejection")
	}
}
