package cmdutil

import (
	"errors"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
)

// LoadSchemaFile loads the local schema that a flag names, and reports its warnings. It sets cfg.Open.
func LoadSchemaFile(env Env, flag string, cfg schemaregistry.FileConfig) (_ *schemaregistry.File, err error) {
	given := cfg.Path
	if given == "" { // an unset shell variable must not turn the schema off
		return nil, fmt.Errorf("--%s: a file is required", flag)
	}
	if cfg.Path, err = AbsolutePath(given); err != nil { // imports may be in a parent directory
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	if !Exists(cfg.Path) { // the secrets of a URL are hidden only in the text as it was given
		return nil, fmt.Errorf("--%s: open %s: no such file or directory", flag, given)
	}

	cfg.Open = func(path string) (io.ReadCloser, error) { return OpenPath(path) }
	file, err := schemaregistry.LoadFile(cfg)
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, WithSchemaAdvice(err))
	}
	for _, warning := range file.Warnings {
		env.Reporter().Printf("warning: --%s: %s", flag, warning)
	}
	return file, nil
}

// WithSchemaAdvice names the flags that resolve an error of package schemaregistry.
func WithSchemaAdvice(err error) error {
	switch {
	case errors.Is(err, schemaregistry.ErrAmbiguousPrefix):
		return fmt.Errorf("%w; set --value-prefix or --key-prefix to confluent or none", err)
	case errors.Is(err, schemaregistry.ErrNoMessage):
		return fmt.Errorf("%w; choose it with --value-message or --key-message", err)
	case errors.Is(err, schemaregistry.ErrMayBeRawKey):
		return fmt.Errorf("%w, which needs --raw-keys", err)
	}
	return err
}
