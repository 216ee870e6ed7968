package access

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/security/clustersecret"
)

const secretNewHelp = `Write a new 256-bit cluster secret to FILE (default cluster.key), which only its owner can read.
An existing file is never overwritten. With - as FILE, print the secret instead.

Copy the file to every node, and pass it to "oncemq serve" as --cluster-secret-file. The nodes then
connect with mutual TLS. Whoever has the secret can read and change everything in the cluster.

Rotation
  The file's first secret signs, and all are trusted. A node reloads the file within 10 s and logs
  "cluster secrets loaded". Finish each round on all nodes before the next:

    1. Add the new secret as the second line.
    2. Move it to the first line.
    3. Remove the old secret. The connections that used it are replaced.`

// SecretCommand returns `oncemq secret`.
func SecretCommand() *cobra.Command {
	create := &cobra.Command{
		Use:   "new [FILE]",
		Short: "Create a secret for TLS between nodes",
		Long:  secretNewHelp,
		Example: `  oncemq secret new cluster.key
  oncemq secret new - >> cluster.key`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			value, err := clustersecret.Generate(rand.Reader)
			if err != nil {
				return cmdutil.Failed(err)
			}
			path := append(args, "cluster.key")[0]
			if path == "-" {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), value.Reveal())
			} else if err = createPrivateFile(path, value.Reveal()+"\n"); err == nil {
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "created %s; copy it to every node, and pass it as either --cluster-secret-file or --metrics-token-file, never both\n", path)
			}
			return cmdutil.Failed(err)
		},
	}
	cmd := &cobra.Command{
		Use:   "secret",
		Short: "Create a secret for TLS between nodes",
	}
	return cmdutil.WithSubcommands(cmd, create)
}

// createPrivateFile durably writes a new file that only its owner can read, or leaves none.
func createPrivateFile(path, content string) error {
	path, err := cmdutil.ExpandHome(path)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists and was not changed; name another file, or see `oncemq secret new --help` for rotation", path)
	}
	if err != nil {
		return err
	}
	_, err = file.WriteString(content)
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
