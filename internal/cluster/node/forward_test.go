package node

import (
	"errors"
	"fmt"
	"testing"
)

// A rejection keeps its sentinel error and its text on the node that forwarded the command.
func TestRefusalsBetweenNodes(t *testing.T) {
	for _, kind := range refusals[2:] {
		err := fmt.Errorf("%w: because", kind)
		var p proposed
		p.refuse(err)
		if got := p.refusal(); !errors.Is(got, kind) || got.Error() != err.Error() {
			t.Errorf("round trip of %v = %v", err, got)
		}
	}
	var p proposed
	p.refuse(errors.New("new"))
	if got := p.refusal(); got == nil || got.Error() != "new" {
		t.Errorf("round trip of an error without a code = %v, want new", got)
	}
	for _, number := range []int{-1, len(refusals), 1 << 30} {
		if (&proposed{Refusal: number}).refusal() == nil {
			t.Errorf("rejection code %d decodes to nil", number)
		}
	}
	if (&proposed{}).refusal() != nil {
		t.Error("empty response decodes to a rejection")
	}
}
