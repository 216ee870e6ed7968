package pgconnect

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"
)

// role is what a server allows. The values are bits, so that they can form a set.
type role int

const (
	writable        role = 1 << iota
	readOnlyPrimary      // has default_transaction_read_only, perhaps only for this user
	replica
)

// preferences has, for each value of target_session_attrs but "any", the sets of acceptable roles,
// the best first.
var preferences = map[string][]role{
	"":               {writable, readOnlyPrimary, replica},
	"read-write":     {writable},
	"read-only":      {readOnlyPrimary | replica},
	"primary":        {writable | readOnlyPrimary},
	"standby":        {replica},
	"prefer-standby": {replica, writable | readOnlyPrimary},
}

// choose returns the first of the servers that suit target best. ideal reports that no server could
// suit it better.
//
// It uses connections of its own. If pgx rejected a server for its role, it would try that server
// again without TLS under sslmode=prefer. It would then report a rejected login, or keep the
// unencrypted connection as its second choice.
func choose(ctx context.Context, config *pgconn.Config, servers []server, target string) (chosen server, ideal bool, err error) {
	wanted := preferences[target]
	best := len(wanted)
	var failures attemptsError

	for _, s := range servers {
		found, err := probe(ctx, *config, s)
		switch rank := slices.IndexFunc(wanted, func(set role) bool { return set&found != 0 }); {
		case err != nil:
			failures = append(failures, Explain(err))
		case rank < 0:
			failures = append(failures, fmt.Errorf("the server at %s does not match target_session_attrs=%s", s, target))
		case rank == 0:
			return s, true, nil
		case rank < best:
			chosen, best = s, rank
		}
	}

	// The server that rejects the login may be the primary, and a replica must not hide that.
	if i := slices.IndexFunc(failures, isRejectedLogin); i >= 0 {
		return server{}, false, failures[i]
	}
	if best == len(wanted) {
		return server{}, false, failures
	}
	return chosen, false, nil
}

// probe asks a server for its role. It uses a query, because the parameters that PgBouncer reports
// at the login can be those of an earlier server.
func probe(ctx context.Context, config pgconn.Config, s server) (role, error) {
	ctx, cancel := context.WithTimeout(ctx, config.ConnectTimeout)
	defer cancel()

	direct(&config, s)
	conn, err := pgconn.ConnectConfig(ctx, &config)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)

	results, err := conn.Exec(ctx, "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')").ReadAll()
	if err != nil {
		return 0, fmt.Errorf("ask %s whether it is writable: %w", s, err)
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) != 2 {
		return 0, fmt.Errorf("ask %s whether it is writable: malformed result", s)
	}

	switch row := results[0].Rows[0]; {
	case string(row[0]) == "t":
		return replica, nil
	case string(row[1]) == "on":
		return readOnlyPrimary, nil
	}
	return writable, nil
}
