package cli

import "context"

// administer connects to a cluster and runs a topic, group or producers command.
//
// These commands request lists in pages (askInPages), from the leaders (askLeaders) or coordinators
// (askCoordinators). They print what they get, and return what they do not as failures.
func administer(ctx context.Context, env Env, brokers Brokers, run func(context.Context, Env, *connection) error) error {
	c, err := connectToNodes(ctx, brokers, env.reporter(), adminOptions()...)
	if err != nil {
		return err
	}
	defer c.close()
	return run(ctx, env, c)
}
