// Package demo shows what idempotence does, on three real brokers in this process.
package demo

// Options selects the scenes that run after the first two.
type Options struct {
	// KillLeader adds SceneKillLeader.
	KillLeader bool
	// OverflowWindow adds SceneOverflowWindow.
	OverflowWindow bool
	// Duplicates adds SceneTwoSends, SceneRestartedProducer and SceneTwoProducers.
	Duplicates bool
}
