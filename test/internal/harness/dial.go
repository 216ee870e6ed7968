package harness

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Dialer opens a connection, which is closed by closeConn or when ctx is done.
type Dialer func(ctx context.Context) (conn *rawclient.Client, closeConn func(), err error)

// To returns the Dialer of addr. timeout limits the dial and each response.
func To(addr string, timeout time.Duration) Dialer {
	return func(ctx context.Context) (*rawclient.Client, func(), error) {
		conn, err := rawclient.Dial(addr, rawclient.Options{Timeout: timeout})
		if err != nil {
			return nil, nil, err
		}
		return conn, CloseWith(ctx, conn), nil
	}
}

// CloseWith closes conn when ctx is done or closeConn is called.
func CloseWith(ctx context.Context, conn *rawclient.Client) (closeConn func()) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return func() {
		stop()
		_ = conn.Close()
	}
}

// With calls use with a new connection.
func (dial Dialer) With(ctx context.Context, use func(*rawclient.Client) error) error {
	conn, closeConn, err := dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()
	return use(conn)
}

// CreateTopic creates a topic over a new connection.
func (dial Dialer) CreateTopic(ctx context.Context, name string, partitions, replicas int, configs map[string]string) (topic rawclient.Topic, err error) {
	err = dial.With(ctx, func(conn *rawclient.Client) (err error) {
		topic, err = conn.CreateReplicatedTopic(name, int32(partitions), int16(replicas), configs)
		return err
	})
	return topic, err
}

// Reconnect calls work with a new connection until work returns nil or ctx is done. Errors from
// work are discarded.
func (s *Harness) Reconnect(ctx context.Context, dial Dialer, work func(*rawclient.Client) error) {
	for ctx.Err() == nil && dial.With(ctx, work) != nil {
		s.Backoff(ctx)
	}
}
