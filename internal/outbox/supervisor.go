package outbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// shared is what the Relays of one process have in common. It is safe for concurrent use.
type shared struct {
	memory *semaphore.Weighted // the bytes of the rows that the workers hold

	// search lets one new table at a time look for the cluster of the others. allowedCluster is the
	// last result, which spares many new tables from all searching each other.
	search         sync.Mutex
	allowedCluster string

	mu     sync.Mutex
	relays map[store.Table]*Relay
}

func newShared() *shared {
	return &shared{memory: semaphore.NewWeighted(relayBytesMax), relays: make(map[store.Table]*Relay)}
}

func (s *shared) list() []*Relay {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.relays))
}

// pollIntervalMin keeps many tables from using all connections for their polls.
func (s *shared) pollIntervalMin() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Duration(len(s.relays)-1) * tablePollInterval
}

// Supervisor runs a Relay for each of several tables in one database, and reports the tables that
// nobody serves.
type Supervisor struct {
	db     *store.Database
	tables []store.Table // nil for all
	cfg    Config
	shared *shared

	mu       sync.Mutex
	unserved []store.Table
}

// NewSupervisor returns a Supervisor for some tables. If there are none, it serves all outbox tables
// of the database, also those that are created later. It ignores cfg.Store.
func NewSupervisor(db *store.Database, tables []store.Table, cfg Config) *Supervisor {
	s := &Supervisor{db: db, tables: tables, cfg: cfg, shared: newShared()}
	for _, table := range tables {
		s.add(table)
	}
	return s
}

func (s *Supervisor) add(table store.Table) *Relay {
	cfg := s.cfg
	cfg.Store = s.db.Store(table)
	cfg.Logger = cfg.Logger.With("table", table.String())
	relay := newRelay(cfg, s.shared)

	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	s.shared.relays[table] = relay
	return relay
}

func (s *Supervisor) remove(table store.Table) {
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	delete(s.shared.relays, table)
}

// Run is like Relay.Run. A table that was not named does not end it.
func (s *Supervisor) Run(ctx context.Context) error {
	if s.tables == nil {
		return s.serveAll(ctx)
	}

	group, ctx := errgroup.WithContext(ctx)
	for _, relay := range s.shared.list() {
		group.Go(func() error { return relay.Run(ctx) })
	}
	group.Go(func() error {
		s.watchOtherTables(ctx)
		return nil
	})
	return group.Wait()
}

// serveAll starts and stops Relays as tables come and go, until ctx ends.
func (s *Supervisor) serveAll(ctx context.Context) error {
	running := make(map[store.Table]func())
	defer func() {
		for _, stop := range running {
			stop()
		}
	}()

	problems := &problemLog{log: s.cfg.Logger, now: s.cfg.Now, failing: "some tables may not be served", recovered: "all tables are served"}
	for connected := false; ; {
		found, err := s.db.Tables(ctx, TablesMax+1)
		if _, lasting := errors.AsType[store.SetupError](err); lasting && !connected {
			return err
		}
		if err == nil {
			connected = true
			err = s.serveOnly(ctx, found, running)
		}

		if ctx.Err() == nil {
			problems.note(err)
		}
		if !delay.Sleep(ctx, checkInterval) {
			return nil
		}
	}
}

// serveOnly makes running have a function that stops the Relay of each found table, and no other.
func (s *Supervisor) serveOnly(ctx context.Context, found []store.FoundTable, running map[store.Table]func()) error {
	exists := make(map[store.Table]bool, len(found))
	for _, f := range found {
		exists[f.Table] = true
	}
	for table, stop := range running {
		if !exists[table] {
			stop()
			delete(running, table)
		}
	}

	var unserved []store.Table
	for _, f := range found {
		switch {
		case running[f.Table] != nil:
		case len(running) < TablesMax:
			running[f.Table] = s.start(ctx, f.Table)
		default:
			unserved = append(unserved, f.Table)
		}
	}
	s.setUnserved(unserved)

	switch {
	case len(found) == 0:
		return errors.New("the database has no outbox table yet")
	case len(found) > TablesMax:
		return fmt.Errorf("the database has more than %d outbox tables", TablesMax)
	}
	return nil
}

// start runs a Relay until ctx ends or stop is called. A new table may get its grants only later, so
// it waits for whatever is wrong with one.
func (s *Supervisor) start(ctx context.Context, table store.Table) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	relay := s.add(table)
	setup := &problemLog{log: relay.cfg.Logger, now: s.cfg.Now, failing: "cannot serve the table; waiting for it"}

	var running sync.WaitGroup
	running.Go(func() {
		for err := relay.Run(ctx); err != nil; err = relay.Run(ctx) {
			setup.note(err)
			if !delay.Sleep(ctx, checkInterval) {
				return
			}
		}
	})

	return func() {
		cancel()
		running.Wait()
		s.remove(table)
	}
}

// watchOtherTables reports the outbox tables whose rows no relay sends, until ctx ends. An
// application's INSERT follows its search path, which may lead to such a table.
func (s *Supervisor) watchOtherTables(ctx context.Context) {
	problems := &problemLog{
		log: s.cfg.Logger, now: s.cfg.Now,
		failing: "no relay sends the rows of other outbox tables; add --table or --all-tables", recovered: "the other outbox tables are served",
	}
	hidden := make(map[store.Table]bool)

	for {
		// The Relays report a database that cannot be used.
		found, _ := s.db.Tables(ctx, TablesMax)

		var unserved []store.Table
		var names []string
		for _, f := range found {
			if slices.ContainsFunc(s.tables, f.Is) {
				continue
			}

			isUnserved, err := s.db.Store(f.Table).Unserved(ctx)
			if isUnserved {
				unserved = append(unserved, f.Table)
				names = append(names, f.String())
			}
			if err != nil && ctx.Err() == nil && !hidden[f.Table] && len(hidden) < TablesMax {
				hidden[f.Table] = true
				s.cfg.Logger.Warn("cannot tell whether a relay serves another outbox table", "table", f.String(), "error", describe(err))
			}
		}
		s.setUnserved(unserved)

		var err error
		if names != nil {
			err = fmt.Errorf("pending rows in %.1000s", strings.Join(names, ", "))
		}
		problems.note(err)

		if !delay.Sleep(ctx, tableCheckInterval) {
			return
		}
	}
}

func (s *Supervisor) setUnserved(tables []store.Table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unserved = tables
}

// Unserved returns the tables that neither this Supervisor nor another relay serves.
func (s *Supervisor) Unserved() []store.Table {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unserved
}

// Relays returns one for each table that is served, in any order.
func (s *Supervisor) Relays() []*Relay { return s.shared.list() }
