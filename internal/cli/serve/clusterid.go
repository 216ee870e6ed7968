package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// clusterIDFileBytesMax limits the size of --cluster-id-file.
const clusterIDFileBytesMax = 1024

// clusterIDOptions says which cluster the data directory must belong to, so that an unmounted
// volume cannot become a new cluster.
//
// The node writes the file, and the operator sets the flag. So the flag wins, as after a restore,
// and the node then replaces the file.
type clusterIDOptions struct {
	flag       string // --cluster-id
	file       string // --cluster-id-file
	path       string // file as an absolute path
	remembered string // the ID in the file, or empty if there is no such file yet
}

func (o *clusterIDOptions) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.flag, "cluster-id", "",
		"`ID` of the cluster that --data must belong to; an empty data directory is then an error, except with --join")
	flags.StringVar(&o.file, "cluster-id-file", "",
		"`FILE` outside the volume of --data in which the node remembers its cluster's ID, as the default of --cluster-id")
}

// load validates the flags and reads the file. data is the data directory.
func (o *clusterIDOptions) load(cfg *config.Config, data string) error {
	if o.flag != "" {
		if err := bootstrap.CheckClusterID(o.flag); err != nil {
			return fmt.Errorf("%s: %w", cfg.Source("cluster-id"), err)
		}
	}

	if !cfg.IsSet("cluster-id-file") {
		return nil
	}
	if err := o.readFile(data); err != nil {
		return fmt.Errorf("%s: %w", cfg.Source("cluster-id-file"), err)
	}
	return nil
}

func (o *clusterIDOptions) readFile(data string) (err error) {
	if o.file == "" { // often an unset shell variable
		return errors.New("empty file name")
	}
	if o.path, err = cmdutil.AbsolutePath(o.file); err != nil {
		return err
	}
	if data, err = filepath.Abs(data); err != nil {
		return err
	}
	if relative, err := filepath.Rel(data, o.path); err == nil && filepath.IsLocal(relative) {
		return fmt.Errorf("%s is in the data directory, and would be missing together with it", o.path)
	}

	content, err := cmdutil.ReadPath(o.path, clusterIDFileBytesMax)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	o.remembered = strings.TrimSpace(string(content))
	if bootstrap.CheckClusterID(o.remembered) != nil {
		return fmt.Errorf("%s holds no cluster ID; check that the data volume is mounted, and then remove the file", o.path)
	}
	return nil
}

// expected returns the ID that the data directory must have, or "" if any will do.
func (o *clusterIDOptions) expected() string { return cmp.Or(o.flag, o.remembered) }

// remember makes id the durable content of the file, if there is one.
func (o *clusterIDOptions) remember(id string) error {
	if o.path == "" || id == o.remembered {
		return nil
	}

	fsys, dir := vfs.OS(), filepath.Dir(o.path)
	err := fsys.MkdirAll(dir)
	if err == nil {
		err = vfs.ReplaceFile(fsys, o.path, []byte(id+"\n"))
	}
	if err == nil {
		err = vfs.SyncDirAndParents(fsys, dir)
	}
	if err != nil {
		return fmt.Errorf("write --cluster-id-file %s: %w", o.path, err)
	}
	return nil
}

// nameFile adds the file to an error of the start that its ID may have caused.
func (o *clusterIDOptions) nameFile(err error) error {
	concernsID := errors.Is(err, node.ErrNoCluster) || errors.Is(err, node.ErrWrongCluster) || errors.Is(err, bootstrap.ErrJoin)
	if !concernsID || o.remembered == "" || o.expected() != o.remembered {
		return err
	}
	return fmt.Errorf("%w\n--cluster-id defaults to the ID in %s; remove that file only to start over, "+
		"or to use another cluster, such as a restored one", err, o.path)
}
