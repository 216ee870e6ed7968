// Package demo shows what idempotence and idempotency keys do, on three brokers in this process.
//
// A scene (scenes.go) injects faults and makes producers send. It never states an outcome: before
// and after each request the brokers are read (observe.go), and the difference is what the leader
// did (attempt.go). Every step waits for a condition, so a busy machine only makes a run slower.
//
// The producers are franz-go clients that batch, number and retry by themselves (producer.go). A
// relay holds each of their produce requests until the scene is ready for it (relay.go).
package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Options selects the scenes that run after the first four.
type Options struct {
	// KillLeader adds SceneKillLeader.
	KillLeader bool
	// OverflowWindow adds SceneOverflowWindow.
	OverflowWindow bool
	// Duplicates adds SceneTwoSends, SceneRestartedProducer and SceneTwoProducers.
	Duplicates bool
}

// ErrGuaranteeBroken means that a scene ran to its end, but its log contradicts a guarantee.
var ErrGuaranteeBroken = errors.New("the brokers broke a guarantee")

// Run plays the scenes, each on new brokers in a temporary directory, and calls emit for every
// event on the calling goroutine. Run does not pause for a viewer, and the time that emit takes
// counts toward a scene's limit of one minute.
//
// An error that wraps ErrGuaranteeBroken follows the summary. Any other error, including that of ctx,
// ends the run without one. Run leaves no broker, goroutine or directory behind.
func Run(ctx context.Context, o Options, emit func(Event)) error {
	return playAll(ctx, o.scripts(), emit)
}

func playAll(ctx context.Context, scripts []script, emit func(Event)) error {
	results := make(map[Scene]Result)
	var broken []string
	for _, s := range scripts {
		result, err := play(ctx, s, emit)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return fmt.Errorf("scene %s: %w", s.name, err)
		}
		results[s.name] = result
		if !result.GuaranteesHeld {
			broken = append(broken, string(s.name))
		}
	}
	without, with := results[SceneWithoutIdempotence], results[SceneWithIdempotence]
	summary := Summary{
		CopiesWithoutIdempotence: without.Copies, CopiesWithIdempotence: with.Copies,
		CopiesWithoutKeys: results[SceneWithoutKeys].Copies, CopiesWithKeys: results[SceneWithKeys].Copies,
		GuaranteesHeld: len(broken) == 0,
	}
	emit(Event{Type: TypeSummary, Text: describeSummary(summary, payments[0]), Summary: &summary})
	if len(broken) > 0 {
		return fmt.Errorf("%w in scene %s", ErrGuaranteeBroken, strings.Join(broken, ", "))
	}
	return nil
}
