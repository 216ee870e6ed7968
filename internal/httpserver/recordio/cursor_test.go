package recordio

import (
	"errors"
	"testing"
)

// Any node continues from a cursor, also during an upgrade, so its text must not change.
func TestCursorTextIsStable(t *testing.T) {
	const content, text = "123456789", "MTIzNDU2Nzg5y_Q5Jg"
	if got := EncodeCursor([]byte(content)); got != text {
		t.Errorf("EncodeCursor = %s, want %s", got, text)
	}
	if got, err := DecodeCursor(text); err != nil || string(got) != content {
		t.Errorf("DecodeCursor = %q, %v, want %s", got, err, content)
	}

	for i := range len(text) {
		if _, err := DecodeCursor(text[:i]); !errors.Is(err, ErrInvalidCursor) {
			t.Errorf("DecodeCursor(%q) = %v, want ErrInvalidCursor", text[:i], err)
		}
	}
}
