// Package compat tests the two compatibility guarantees: the programs of the last release keep
// working, and the stored data of every release opens.
//
// Each release has a directory under testdata, written by that release's binary:
//
//	surface.txt   what programs can rely on, one fact per line; only the last release has it
//	limits.txt    the lowest and highest value of each setting, which its data may hold
//	NAME.tar.gz   the data directories of a cluster, after a clean stop or kill -9, and any backup
//	NAME.json     the Manifest of that archive, with a dump of any outbox
//
// The tests pick up every such directory. To add one, run this in a checkout of the release:
//
//	go run ./test/compat/generate --binary ./oncemq --release v0.6.0
//
// Then delete surface.txt of the release before it. The other files never change, and a test that
// fails on them has found a broken guarantee.
package compat
