# Lint rules. test/lint has the few that golangci-lint lacks.
version: "2"

run:
  build-tags: [integration, soak, containers]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

linters:
  default: none
  enable:
    - depguard
    - errorlint
    - forbidigo
    - funlen
    - godox
    - govet
    - ineffassign
    - nolintlint
    - revive
    - staticcheck
    - unused

  settings:
    depguard:
      rules:
        producer:
          files: ["**/producer/*.go", "!$test"]
          list-mode: lax
          allow: [github.com/oncemq/oncemq/internal/base, github.com/oncemq/oncemq/internal/kafka]
          deny: [{ pkg: github.com/oncemq/oncemq, desc: importing the producer must not pull in the broker }]
        test-support:
          files: ["**/internal/**", "**/cmd/**", "!$test", "!**/test/**", "!**/internal/testutil/**", "!**/vfs/{errfs,memfs}/**"]
          deny:
            - { pkg: github.com/oncemq/oncemq/internal/testutil, desc: only tests import test support }
            - { pkg: github.com/oncemq/oncemq/internal/storage/vfs/errfs, desc: only tests import test support }
            - { pkg: github.com/oncemq/oncemq/internal/storage/vfs/memfs, desc: only tests import test support }
        no-testing:
          files: ["**/internal/**", "**/cmd/**", "!$test", "!**/test/**", "!**/internal/testutil/**", "!**/vfs/{errfs,memfs}/**"]
          deny:
            - { pkg: testing, desc: the binary does not link package testing }
            - { pkg: github.com/oncemq/oncemq/oncemqtest, desc: commands use package localcluster }
        handlers:
          files: ["**/internal/server/{request,fetch,sharefetch,groups,txns,admin}/*.go", "!$test"]
          deny:
            - { pkg: github.com/oncemq/oncemq/internal/server/fetch$, desc: handlers share code through package request }
            - { pkg: github.com/oncemq/oncemq/internal/server/sharefetch, desc: handlers share code through package request }
            - { pkg: github.com/oncemq/oncemq/internal/server/groups, desc: handlers share code through package request }
            - { pkg: github.com/oncemq/oncemq/internal/server/txns, desc: handlers share code through package request }
            - { pkg: github.com/oncemq/oncemq/internal/server/admin, desc: handlers share code through package request }

        # Pure core, thin shell.
        randomness:
          files:
            - "**/internal/{base,kafka,adminclient,recordclient,security,httplimit,storage,replication,cluster,consumergroup,offline,backup,mirror,outbox,checklist,server,httpserver}/**"
            - "**/internal/cli/**"
            - "!**/internal/cli/{cmdutil/env,access/secret,access/user_password,backupcmd/restore,chartcmd/secrets,offlinecmd/checkdata,toolscmd/verify}.go"
            - "!$test"
            - "!**/vfs/{errfs,memfs}/**"
          deny:
            - { pkg: math/rand, desc: randomness comes in through the constructor }
            - { pkg: crypto/rand, desc: randomness comes in through the constructor }
            - { pkg: log$, desc: a *slog.Logger comes in through the constructor }
        core:
          files:
            - "**/internal/{base,kafka,storage,replication}/**"
            - "**/internal/{cluster/controller,cluster/leadertable,cluster/metadata,cluster/moveplan,cluster/moverules,cluster/identityrules}/**"
            - "**/internal/consumergroup/{assignor,classic,consumer,store}/**"
            - "**/internal/transaction/txnrules/**"
            - "**/internal/mirror/mirrorrules/**"
            - "**/internal/{server/fetch/session,adminclient/offsetspec,cli/recordfmt}/**"
            - "!$test"
            - "!**/vfs/{errfs,memfs}/**"
            - "!**/internal/kafka/{clientsecurity,schemaregistry}/**"
            - "!**/vfs/{cache,errors,os,os_linux,os_darwin,owner}.go"
          deny:
            - { pkg: os, desc: files come in as a vfs.FS }
            - { pkg: syscall, desc: system calls go through vfs }
            - { pkg: golang.org/x/sys, desc: system calls go through vfs }
            - { pkg: net, desc: connections belong to server and transport }
        pure:
          files:
            - "**/internal/{base/invariant,kafka/batch,replication/dedupe,cluster/metadata,cluster/moveplan,cluster/moverules}/*.go"
            - "**/internal/consumergroup/{assignor,classic,consumer,store}/*.go"
            - "!$test"
          deny:
            - { pkg: time, desc: times come in as values }
            - { pkg: context, desc: a pure package does not wait }
            - { pkg: io/fs, desc: a pure package has no files }
            - { pkg: bufio, desc: a pure package has no files }
            - { pkg: path/filepath, desc: a pure package has no files }
            - { pkg: log/slog, desc: a pure package returns what is to be logged }

    errorlint: { errorf: true, asserts: false, comparison: false }

    forbidigo:
      analyze-types: true
      forbid:
        - { pattern: '^time\.(Now|Since|Until|Sleep)$', msg: the clock comes in through the constructor }
        - { pattern: '^slog\.(Default|Debug|Info|Warn|Error|Log)$', msg: the logger comes in through the constructor }
        - pattern: '^(time\.(After|AfterFunc|NewTimer|NewTicker|Tick)|context\.With(Timeout|Deadline)|delay\.Sleep(Unless)?)$'
          msg: the core has no timers
        - { pattern: '^testing\.\w+\.Skip(f|Now)?$', msg: a test that cannot run fails; use a build tag }

    funlen: { lines: 70, statements: -1, ignore-comments: true }

    godox:
      keywords: [TODO, FIXME, XXX, HACK]

    nolintlint: { require-explanation: true, require-specific: true }

    revive:
      rules:
        - { name: exported, arguments: [disableStutteringCheck] }
        - { name: package-comments }
        - { name: package-naming, arguments: [{ skipCollisionWithCommonStd: true }] }
        - { name: file-length-limit, arguments: [{ max: 500, skipComments: true }] }

    staticcheck:
      checks: ["all", "-QF*", "-ST1000", "-ST1003", "-ST1016"]

  exclusions:
    rules:
      # Tests may have 100 lines in a function and 800 in a file.
      - { path: _test\.go, linters: [funlen], text: 'too long \((\d\d|100) >' }
      - { path: _test\.go, linters: [revive], text: 'file length is ([5-7]\d\d|800) lines' }
      # Real clocks and global loggers belong to the outermost shell and to tests.
      - path: '_test\.go|^(test|cmd|oncemqtest|producer|internal/(kafka/clientsecurity|testutil|tools/(verify|bench|localcluster)|broker))/|^internal/cli/cmdutil/env\.go'
        linters: [forbidigo]
        text: comes in through the constructor
      - path: '_test\.go|^(test|cmd|oncemqtest|producer|internal/(kafka/(clientsecurity|keylookup|schemaregistry)|testutil|tools|broker|cli|server|httpserver|httplimit|adminclient|recordclient|mirror|outbox|checklist/collect|security/(audit|oauth)|coordination|consumergroup/coordinator|transaction/txncalls|cluster/(admin|admission|backupsource|bootstrap|cleaning|deadletter|keycalls|leadercall|leadership|metaclient|moves|node|peers|producerids|reclaim|repair|transport)))/'
        linters: [forbidigo]
        text: the core has no timers
