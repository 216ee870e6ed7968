package main

import (
	"testing"
)

func TestFlags(t *testing.T) {
	cfg, err := parseFlags([]string{"--partitions", "40", "--rate", "7"})
	if err != nil || cfg.partitions != 40 || cfg.rate != 7 || cfg.connections != 16 {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, args := range [][]string{{"--partitions", "15"}, {"--batches", "0"}, {"--in-flight", "1001"}, {"--rate", "-1"}, {"surplus"}} {
		if _, err := parseFlags(args); err == nil {
			t.Errorf("parseFlags(%v) succeeded, want an error", args)
		}
	}
}
