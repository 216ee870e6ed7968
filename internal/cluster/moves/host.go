package moves

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
)

// Metadata is the node's access to the metadata group. All fields are required.
type Metadata struct {
	// View returns the local metadata.
	View func() *metadata.View
	// LatestView waits for a View with every change for which the node has woken a part or changed
	// a slot. It fails only if the node is closed.
	LatestView func() (*metadata.View, error)
	// Confirm waits until View has all that was committed before the call.
	Confirm func(context.Context) error
	// Execute commits a command.
	Execute func(context.Context, metadata.Command) error
}

// Peers reaches the nodes of the cluster, including this one.
type Peers interface {
	peercall.Caller
	// Up reports whether a node is this one, or connected to it.
	Up(node int32) bool
}
