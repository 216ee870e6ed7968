package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestOverwriterWritesThroughEveryWrapper(t *testing.T) {
	dir := t.TempDir()
	name := filepath.Join(dir, "mark")
	if err := os.WriteFile(name, []byte("........"), 0o600); err != nil {
		t.Fatal(err)
	}
	fsys := LimitOpenFiles(WatchReads(OS()), 1)
	file, err := fsys.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	o := NewOverwriter(file, 4)
	if mapped := o.mapped != nil; mapped != SyncShortcuts(OS(), dir) {
		t.Errorf("mapped = %t, which differs from SyncShortcuts", mapped)
	}
	for _, text := range []string{"abcd", "efgh"} {
		err := o.Write([]byte(text))
		if got, readErr := os.ReadFile(name); errors.Join(err, readErr) != nil || string(got) != text+"...." {
			t.Errorf("file has %q, want %q first; errors: %v, %v", got, text, err, readErr)
		}
	}

	// A store beyond the end of the file faults, as it does after an I/O error.
	if err := os.Truncate(name, 0); err != nil {
		t.Fatal(err)
	}
	if err := o.Write([]byte("ijkl")); (err != nil) != (o.mapped != nil) {
		t.Errorf("Write to the truncated file = %v, mapped: %t", err, o.mapped != nil)
	}
	if err := o.Close(); err != nil {
		t.Fatal(err)
	}
}
