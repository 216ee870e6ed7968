package cli

import (
	"context"
	"fmt"
)

// ConfirmFork asks whether a data directory is to leave its cluster. It fails if there is no
// terminal to ask on.
func (e Env) ConfirmFork(ctx context.Context, dir string, node int32, cluster string) error {
	return e.confirmAlways(ctx, fmt.Sprintf("%s is a data directory of node %d of cluster %s, and can never rejoin that cluster afterward",
		dir, node, cluster), "Is it a copy, and should it become part of a new cluster?")
}
