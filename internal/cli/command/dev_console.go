package command

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
)

const devConsoleHelp = `  drop             store the next produced batch, and close the connection instead of responding
  slow NODE DELAY  delay each fsync of a node, for example by 500ms; 0 ends that
  stop NODE        shut a node down, after it has transferred its leaderships
  kill NODE        crash a node, as kill -9 does
  restart NODE     start a node again, with its address and data`

// devUsage has the syntax of each console command.
var devUsage = map[string]string{
	"drop": "drop", "slow": "slow NODE DELAY", "stop": "stop NODE", "kill": "kill NODE", "restart": "restart NODE", "help": "help",
}

const (
	// devLineBytesMax limits a line of the console.
	devLineBytesMax = 1024
	// devRestartTimeout limits the wait for a restarted node, which slow peers can delay.
	devRestartTimeout = 30 * time.Second
	// foregroundInterval is how often a background job checks whether it may read the terminal.
	foregroundInterval = 500 * time.Millisecond
)

var errLineTooLong = fmt.Errorf("line is longer than %d bytes", devLineBytesMax)

// devConsole applies the fault commands of `oncemq dev`, one line at a time.
type devConsole struct {
	cluster     *localcluster.Cluster
	out, errOut io.Writer
}

// run executes the lines of in until it ends or ctx does. It reports invalid commands on errOut,
// and returns only an error from out.
func (c devConsole) run(ctx context.Context, in io.Reader) error {
	lines := bufio.NewReaderSize(in, devLineBytesMax+1)
	for {
		line, err := readConsoleLine(ctx, lines)
		if err != nil && !errors.Is(err, errLineTooLong) {
			return nil // the cluster does not need stdin
		}
		reply := ""
		if err == nil {
			reply, err = c.execute(ctx, strings.Fields(line))
		}
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			fmt.Fprintln(c.errOut, "oncemq: "+escape.Error(err))
		case reply != "":
			if _, err := fmt.Fprintln(c.out, reply); err != nil {
				return err
			}
		}
	}
}

// readConsoleLine returns the next line, or skips it and returns errLineTooLong. In a background
// job it waits until the job is in the foreground.
func readConsoleLine(ctx context.Context, lines *bufio.Reader) (string, error) {
	for tooLong := false; ; {
		line, err := lines.ReadSlice('\n')
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			tooLong = true
		case errors.Is(err, syscall.EIO):
			select {
			case <-ctx.Done():
				return "", ctx.Err()
			case <-time.After(foregroundInterval):
			}
		case tooLong:
			return "", errLineTooLong
		case len(line) > 0:
			return string(line), nil
		default:
			return "", err
		}
	}
}

// execute runs one command and returns the line that confirms it.
func (c devConsole) execute(ctx context.Context, words []string) (reply string, err error) {
	if len(words) == 0 {
		return "", nil
	}
	usage, ok := devUsage[words[0]]
	switch {
	case !ok:
		return "", fmt.Errorf("unknown command %q%s (help lists them)", words[0], settings.Suggest(words[0], slices.Sorted(maps.Keys(devUsage))))
	case len(words) != len(strings.Fields(usage)):
		return "", errors.New("usage: " + usage)
	case words[0] == "help":
		return devConsoleHelp, nil
	case words[0] == "drop":
		c.cluster.DropNextProduceResponse()
		return "the next produce response will be dropped", nil
	}
	node, err := strconv.Atoi(words[1])
	if err != nil {
		return "", fmt.Errorf("invalid node ID %q: must be a number", words[1])
	}
	switch words[0] {
	case "stop":
		return fmt.Sprintf("node %d is stopped", node), c.cluster.Stop(node)
	case "kill":
		return fmt.Sprintf("node %d is killed", node), c.cluster.Kill(node)
	case "restart":
		return c.restart(ctx, node)
	default:
		return c.slow(node, words[2])
	}
}

func (c devConsole) restart(ctx context.Context, node int) (reply string, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, devRestartTimeout, fmt.Errorf("still starting after %v", devRestartTimeout))
	defer cancel()
	if err := c.cluster.Restart(ctx, node); err != nil {
		return "", err
	}
	if !c.cluster.Serving(node) {
		return fmt.Sprintf("node %d is waiting for a majority: restart another node", node), nil
	}
	return fmt.Sprintf("node %d is ready", node), nil
}

func (c devConsole) slow(node int, text string) (reply string, err error) {
	delay, err := time.ParseDuration(text)
	if err != nil {
		return "", fmt.Errorf("invalid delay %q: must be a duration such as 500ms or 2s", text)
	}
	return fmt.Sprintf("node %d delays each fsync by %v", node, delay), c.cluster.Slow(node, delay)
}
