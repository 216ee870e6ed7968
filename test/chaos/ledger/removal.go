package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// removals has the kinds of violation that the loss of a site causes without each safeguard. The
// product has no switch for any of them.
var removals = map[string][]string{
	"resend":     {missing + atProvider, missing + inLedger, missing + inTopic},
	"keys":       {duplicated + inTopic}, // the ledger and the provider still catch these
	"constraint": {duplicated + inLedger},
}

// keylessEdits make a mirror store its records without their idempotency keys, and keep the copier
// from noticing that. Settings cannot do so, because the relay does not resend to a topic that
// reports no keys or a short window.
var keylessEdits = []struct{ file, old, new string }{
	{"internal/replication/partition/mirror.go", "if s.Header.Control() ||", "if true ||"},
	{"internal/mirror/comparison.go", "{adminapi.KeysDiffer, c.compareKeys},", ""},
}

// preventResend stores the promoted topic's IDs, so that the relays notice no promotion.
func (w *world) preventResend(ctx context.Context) error {
	clusterID, topicID, err := w.topicIDs(ctx)
	if err != nil {
		return err
	}
	return w.shopDB.exec(ctx, "UPDATE oncemq_outbox_topics SET cluster_id = $1, topic_id = $2", clusterID, topicID)
}

func (w *world) dropConstraint(ctx context.Context) error {
	return w.ledgerDB.exec(ctx, "ALTER TABLE bookings DROP CONSTRAINT booked_once")
}

// buildWithoutKeys builds the binary with keylessEdits into dir, and returns its path.
func buildWithoutKeys(ctx context.Context, dir string) (string, error) {
	overlay, err := writeKeylessOverlay(dir)
	if err != nil {
		return "", err
	}

	binary := filepath.Join(dir, "oncemq")
	if out, err := exec.CommandContext(ctx, "go", "build", "-overlay", overlay, "-o", binary, "./cmd/oncemq").CombinedOutput(); err != nil {
		return "", fmt.Errorf("build binary: %w\n%s", err, out)
	}
	return binary, nil
}

// writeKeylessOverlay puts the edited files into dir, and returns the path for `go build -overlay`.
func writeKeylessOverlay(dir string) (string, error) {
	replace := map[string]string{}
	for _, edit := range keylessEdits {
		source, err := os.ReadFile(edit.file)
		if err != nil {
			return "", err
		}
		if n := strings.Count(string(source), edit.old); n != 1 {
			return "", fmt.Errorf("%s: found %d occurrences of %q, want 1", edit.file, n, edit.old)
		}

		replace[edit.file] = filepath.Join(dir, filepath.Base(edit.file))
		edited := strings.Replace(string(source), edit.old, edit.new, 1)
		if err := os.WriteFile(replace[edit.file], []byte(edited), 0o644); err != nil {
			return "", err
		}
	}

	overlay := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	return overlay, os.WriteFile(overlay, text, 0o644)
}

// judgeRemoval fails unless the checker finds the removal's kinds of violation, and no other.
func (w *world) judgeRemoval(ctx context.Context) error {
	b, err := w.readBooks(ctx)
	if err != nil {
		return err
	}

	found := check(b)
	if want := removals[w.without]; !slices.Equal(found.kinds(), want) {
		return fmt.Errorf("without the %s, the checker has found %q, want %q\n%v", w.without, found.kinds(), want, found)
	}
	w.logf("without the %s, the checker has found what it must among %d payments:\n%v", w.without, len(b.Payments), found)
	return nil
}
