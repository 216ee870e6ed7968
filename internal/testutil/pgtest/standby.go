package pgtest

import (
	"context"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// StartStandby starts a read-only streaming replica of the running server, at an address of its
// own. `SELECT pg_promote()` makes it writable. Closing s closes the standby.
func (s *Server) StartStandby(ctx context.Context) (*Server, error) {
	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return nil, err
	}
	box, err := s.newDependent()
	if err != nil {
		return nil, err
	}

	err = box.run(ctx, "pg_basebackup", "--pgdata=data", "--checkpoint=fast", "--no-sync", "--no-password",
		"--write-recovery-conf", "--dbname="+s.URL("postgres"))
	if err != nil {
		return nil, err
	}

	standby := &Server{Addr: addr, options: s.options, box: box}
	args := []string{"-D", "data"}
	for name, value := range standby.settings() {
		args = append(args, "-c", name+"="+value)
	}
	if err := box.serve(ctx, "ready to accept read-only connections", "postgres", args...); err != nil {
		return nil, err
	}
	return standby, standby.releaseSegment()
}
