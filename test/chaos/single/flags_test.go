//go:build integration

package main

import (
	"io"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

func TestFlags(t *testing.T) {
	cfg, err := parseFlags(chaos.New("", io.Discard), strings.Fields("--kills 3 --duration 10m"))
	if err != nil || cfg.kills != 3 || cfg.duration.Minutes() != 10 || cfg.diskMiB != 0 {
		t.Errorf("kill: %+v, %v", cfg, err)
	}

	cfg, err = parseFlags(chaos.New("", io.Discard), strings.Fields("--fault network --clients kcat,kcat"))
	if err != nil || len(cfg.clients) != 2 || cfg.faultRate != 1 {
		t.Errorf("network: %+v, %v", cfg, err)
	}

	for args, diskMiB := range map[string]int{"": 64, "--disk 32 --rounds 1 --producers 1 --hold 0s": 32, "--dir x": 0} {
		if cfg, err := parseFlags(chaos.New("", io.Discard), strings.Fields("--fault full-disk "+args)); err != nil || cfg.diskMiB != diskMiB {
			t.Errorf("full-disk %s: %+v, %v", args, cfg, err)
		}
	}
}

func TestInvalidFlags(t *testing.T) {
	for fault, invalid := range map[string][]string{
		"flood": {""},
		"kill":  {"surplus", "--kills 0", "--producers 0", "--topics 65", "--rate -1", "--hold 1s"},
		"network": {
			"--records 0", "--duration -1s", "--clients nobody", "--clients kcat,",
			"--fault-rate 6", "--fault-rate -1", "--fault-rate NaN", "--disk 64",
		},
		"full-disk": {"--disk 31", "--disk 4097", "--disk 64 --dir x", "--rounds 0", "--producers 65", "--hold -1s"},
	} {
		for _, args := range invalid {
			if _, err := parseFlags(chaos.New("", io.Discard), strings.Fields("--fault "+fault+" "+args)); err == nil {
				t.Errorf("--fault %s %s was accepted", fault, args)
			}
		}
	}
}
