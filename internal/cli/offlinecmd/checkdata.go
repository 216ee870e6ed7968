// Package offlinecmd implements the commands that open the data directory of a stopped node:
// `oncemq check-data`, `accept-loss`, `cluster fork` and `cluster recover`. Without --data, the
// last one continues its recovery on the running cluster.
//
// Package offline reads and changes the files. Before a change it passes its plan to a callback of
// this package, which has the operator confirm it.
package offlinecmd

import (
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// CheckDataCommand returns `oncemq check-data`.
func CheckDataCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check-data DIR",
		Short: "Check a data directory for corruption",
		Long: `Check a data directory that no broker is using. For each partition, print whether it would open,
where it is corrupt (file and byte), and which records "oncemq accept-loss" would discard. The
command changes nothing. Unlike broker startup, it reads every log in full, compacted files too.
After a crash it replays the write-ahead log in memory, and reports the logs as a start would find
them.

In a cluster, start the node: it repairs replicated partitions and the metadata from the other
nodes, or else exits with 5 and says how to replace its data. Never restore only one node of a
cluster: it would lose its votes and records that it has acknowledged.

A corrupt partition does not stop the broker. Without another replica, the corrupt records return
KAFKA_STORAGE_ERROR (56): discard them with "oncemq accept-loss", or restore a backup.

Exit codes
  0  no corruption
  1  failure
  2  usage error
  3  a broker is using the directory
  4  the directory has a newer format
  5  corruption found`,
		Example: `  oncemq check-data oncemq-data
  oncemq check-data oncemq-data --json | jq '.partitions[] | select(.sound | not)'`,
		Args: cmdutil.ExactlyOne("data directory"),
	}
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		resetSignals()
		dir, err := cmdutil.ExpandHome(args[0])
		if err != nil {
			return err
		}
		return cmdutil.Failed(checkData(cmdutil.EnvOf(cmd), dir, asJSON))
	}
	return cmd
}

// resetSignals makes SIGINT and SIGTERM kill the process, for commands that do not watch their
// context. That is safe, because they must tolerate a crash at any point.
func resetSignals() { signal.Reset(os.Interrupt, syscall.SIGTERM) }

func checkData(env cmdutil.Env, dir string, asJSON bool) error {
	c, err := inspect(env, dir)
	if err != nil {
		return err
	}
	if asJSON {
		err = cmdutil.PrintJSON(env.Out, c)
	} else {
		_, err = io.WriteString(env.Out, c.String())
	}
	return errors.Join(err, c.err())
}

// inspect checks a data directory while showing progress.
func inspect(env cmdutil.Env, dir string) (checkReport, error) {
	dirEnv, err := offlineEnv()
	if err != nil {
		return checkReport{}, err
	}
	files := newProgressFS(dirEnv.FS, dir)
	dirEnv.FS = files
	defer env.Reporter().Watch(files.progress)()
	found, err := offline.Inspect(dirEnv, dir)
	if err != nil {
		return checkReport{}, err
	}
	return newCheckReport(dir, found), nil
}

// offlineEnv returns what check-data and accept-loss need.
func offlineEnv() (offline.Env, error) {
	boot, err := broker.BootID()
	return offline.Env{FS: vfs.InheritingOwner(), Boot: boot, Random: rand.Reader}, err
}

// progressFS tracks how much of the segment files has been read, for check-data's status line.
// Bytes that are read twice count once.
type progressFS struct {
	vfs.FS
	total int64 // size of all segment files

	mu     sync.Mutex
	readTo map[string]int64 // highest position read, by file
	read   int64            // sum of readTo
}

// isLog reports whether name is a segment, a compacted file or a key run, the only kinds that can
// be large.
func isLog(name string) bool {
	return slices.Contains([]string{".log", ".prefix", ".keys"}, filepath.Ext(name))
}

func newProgressFS(inner vfs.FS, dir string) *progressFS {
	l := &progressFS{FS: inner, readTo: make(map[string]int64)}
	_ = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !isLog(name) {
			return nil // the check itself reports errors
		}
		if info, err := entry.Info(); err == nil {
			l.total += info.Size()
		}
		return nil
	})
	return l
}

// progress returns the status line for Reporter.Watch.
func (l *progressFS) progress(took time.Duration) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cmdutil.FormatThroughput(l.read, took) + cmdutil.FormatProgress(l.read, l.total, took)
}

func (l *progressFS) Open(name string) (vfs.File, error) {
	f, err := l.FS.Open(name)
	if err != nil || !isLog(name) {
		return f, err
	}
	return &progressFile{f, l, name}, nil
}

type progressFile struct {
	vfs.File
	owner *progressFS
	name  string
}

func (f *progressFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.owner.mu.Lock()
	defer f.owner.mu.Unlock()
	if added := off + int64(n) - f.owner.readTo[f.name]; added > 0 {
		f.owner.readTo[f.name] += added
		f.owner.read += added
	}
	return n, err
}
