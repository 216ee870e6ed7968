//go:build integration

package smalldisk

import (
	"errors"
	"os"
	"testing"
)

func TestFillReportsOpenError(t *testing.T) {
	if err := Fill(t.TempDir()+"/nowhere/file", 0); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Fill = %v, want os.ErrNotExist", err)
	}
}
