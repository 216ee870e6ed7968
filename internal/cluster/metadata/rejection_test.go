package metadata

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// A rejection keeps its sentinel error and its text on the node that forwarded the command.
func TestRejectionsRoundTrip(t *testing.T) {
	t.Parallel()
	for _, kind := range rejectionCodes[2:] {
		err := fmt.Errorf("%w: because", kind)
		if got := DecodeRejection(EncodeRejection(err)); !errors.Is(got, kind) || got.Error() != err.Error() {
			t.Errorf("round trip of %v = %v", err, got)
		}
	}
	if got := DecodeRejection(EncodeRejection(errors.New("new"))); got == nil || got.Error() != "new" {
		t.Errorf("round trip of an error without a code = %v, want new", got)
	}
	for _, number := range []int{-1, len(rejectionCodes), 1 << 30} {
		if DecodeRejection(number, "") == nil {
			t.Errorf("rejection code %d decodes to nil", number)
		}
	}
	if DecodeRejection(0, "") != nil || DecodeRejection(EncodeRejection(nil)) != nil {
		t.Error("empty response decodes to a rejection")
	}
}

// Without a code, a client's error would depend on whether its node leads the metadata group.
func TestEveryReasonHasACode(t *testing.T) {
	neverForwarded := []string{"ErrNewerVersion", "ErrCannotRecover"}
	numbered := findInSource(t, `(?m)^\t\d+: +(Err\w+),`)
	for _, name := range findInSource(t, `\b(Err\w+) += `) {
		if !slices.Contains(numbered, name) && !slices.Contains(neverForwarded, name) {
			t.Errorf("%s is missing from rejectionCodes", name)
		}
	}
}
