//go:build integration

package lint

import (
	"os"
	"testing"
)

// TestRepository applies the rules to this repository.
func TestRepository(t *testing.T) {
	findings, err := Check(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range findings {
		t.Error(f)
	}
}
