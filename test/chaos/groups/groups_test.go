//go:build integration

package main

import (
	"io"
	"testing"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

func TestFlags(t *testing.T) {
	if cfg, err := parseFlags(chaos.New("", io.Discard), []string{"--nodes", "3"}); err != nil || cfg.nodes != 3 || cfg.groups != 1000 || cfg.kills != 100 {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, args := range [][]string{{"--nodes", "2"}, {"--groups", "0"}, {"--members", "2"}, {"--kills", "0"}, {"--protocol", "share"}, {"surplus"}} {
		if _, err := parseFlags(chaos.New("", io.Discard), args); err == nil {
			t.Errorf("parseFlags(%v) succeeded, want an error", args)
		}
	}
}

// Offsets 0 and 1 were acknowledged, and 2 was sent.
func TestWrongOffsetsAreDetected(t *testing.T) {
	o := &offset{confirmed: 1, sent: 2}
	for _, step := range []struct {
		what     string
		reported int64
		right    bool
	}{
		{"missing", -1, false}, {"regressed", 0, false}, {"never sent", 3, false},
		{"acknowledged", 1, true}, {"in flight", 2, true}, {"below what was read", 1, false},
	} {
		if err := o.observe(o.floor(), step.reported); (err == nil) != step.right {
			t.Errorf("%s: %v", step.what, err)
		}
	}
}

func TestTwoOwnersAreDetected(t *testing.T) {
	g := newConsumerGroup(newGroup("g"), 2, 2)
	a, b := g.consumers[0], g.consumers[1]
	if err := a.own(1, []int32{0, 1}); err != nil || g.checkSettled() == nil {
		t.Fatalf("own = %v, or a group with one idle member counts as settled", err)
	}
	if err := b.own(2, []int32{1}); err == nil {
		t.Fatal("a second owner was not detected")
	}
	if a.own(2, []int32{0}) != nil || b.own(2, []int32{1}) != nil || g.checkSettled() != nil {
		t.Errorf("after the revocation: checkSettled = %v, want a settled group", g.checkSettled())
	}
}
