package consume

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// schemaFileFlags adds the flags of a local schema for one part of a record, "key" or "value". The
// returned function loads that schema after they are parsed, or returns nil if there is none.
func schemaFileFlags(cmd *cobra.Command, part string) (load func() (*schemaregistry.File, error)) {
	flags := cmd.Flags()
	fileFlag, messageFlag, prefixFlag := part+"-schema-file", part+"-message", part+"-prefix"
	path := flags.String(fileFlag, "", "decode every "+part+" with this .avsc or .proto `FILE`")
	message := flags.String(messageFlag, "", "`NAME` of the Protobuf message or Avro type in --"+fileFlag)
	prefix := flags.String(prefixFlag, string(schemaregistry.PrefixAuto), "`PREFIX` of the data for --"+fileFlag+": auto, confluent or none")
	cmdutil.CompleteWord(cmd, prefixFlag, string(schemaregistry.PrefixAuto), string(schemaregistry.PrefixConfluent), string(schemaregistry.PrefixNone))

	return func() (_ *schemaregistry.File, err error) {
		switch {
		case flags.Changed(fileFlag) && *path == "":
			return nil, fmt.Errorf("--%s: a file is required", fileFlag)
		case *path == "" && (flags.Changed(messageFlag) || flags.Changed(prefixFlag)):
			return nil, fmt.Errorf("--%s and --%s have no effect without --%s", messageFlag, prefixFlag, fileFlag)
		case *path == "":
			return nil, nil
		}

		cfg := schemaregistry.FileConfig{
			Message: *message,
			Open:    func(path string) (io.ReadCloser, error) { return cmdutil.OpenPath(path) },
		}
		if cfg.Prefix, err = cmdutil.ParseFlag("--"+prefixFlag, *prefix, schemaregistry.ParsePrefix); err != nil {
			return nil, err
		}
		if cfg.Path, err = cmdutil.AbsolutePath(*path); err != nil { // imports may be in a parent directory
			return nil, fmt.Errorf("--%s: %w", fileFlag, err)
		}
		if !cmdutil.Exists(cfg.Path) { // the secrets of a URL are hidden only in the text as it was given
			return nil, fmt.Errorf("--%s: open %s: no such file or directory", fileFlag, *path)
		}

		file, err := schemaregistry.LoadFile(cfg)
		if err != nil {
			return nil, fmt.Errorf("--%s: %w", fileFlag, withFlagAdvice(err))
		}
		for _, warning := range file.Warnings {
			cmdutil.EnvOf(cmd).Reporter().Printf("warning: --%s: %s", fileFlag, warning)
		}
		return file, nil
	}
}

// withFlagAdvice names the flags that resolve an error of a local schema.
func withFlagAdvice(err error) error {
	switch {
	case errors.Is(err, schemaregistry.ErrAmbiguousPrefix):
		return fmt.Errorf("%w; set --value-prefix or --key-prefix to confluent or none", err)
	case errors.Is(err, schemaregistry.ErrNoMessage):
		return fmt.Errorf("%w; choose it with --value-message or --key-message", err)
	}
	return err
}
