package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestFlags(t *testing.T) {
	cfg, err := parseFlags([]string{"--producers", "7", "--log-mib", "0", "--cold"})
	if err != nil || cfg.producers != 7 || cfg.logMiB != 0 || !cfg.cold || cfg.batches != 5 {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, args := range [][]string{{"--producers", "-1"}, {"--batches", "6"}, {"--log-partitions", "0"}, {"--repeat", "0"}, {"surplus"}} {
		if _, err := parseFlags(args); err == nil {
			t.Errorf("parseFlags(%v) succeeded, want an error", args)
		}
	}
}

func TestStartupFiles(t *testing.T) {
	data := t.TempDir()
	var want []string
	for name, read := range map[string]bool{
		"groups/0/02.base": true, "groups/0/02.log": true, "groups/0/02.idx": false,
		"groups/1/02.base": false, "groups/1/02.log": false, "groups/1/10.base": true, "groups/1/10.log": true, "groups/1/20.log": true,
		"state-1": false,
	} {
		path := filepath.Join(data, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("12345"), 0o600); err != nil {
			t.Fatal(err)
		}
		if read {
			want = append(want, path)
		}
	}
	got, err := startupFiles(data)
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if size, err := readFiles(got); err != nil || size != 25 {
		t.Errorf("read %d bytes, %v, want 25", size, err)
	}
	if err := os.Remove(filepath.Join(data, "groups/0/02.base")); err != nil {
		t.Fatal(err)
	}
	if _, err := startupFiles(data); err == nil {
		t.Error("startupFiles accepted a Raft group without a snapshot")
	}
}
