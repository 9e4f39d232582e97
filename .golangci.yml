# The linters that may stop a change. The list is short, and each entry says what it has to
# do with losing no message; taste is left to review. Rules that need to know this
# repository (imports, determinism) are in internal/test/architecture.
version: "2"

run:
  build-tags: [ci, promtool] # so that the files behind them are checked too; .ci/lint adds long and invariants where they matter

linters:
  default: none
  enable:
    - govet # copied locks, wrong printf verbs, lost cancels: the bugs that compile
    - staticcheck # what go vet leaves out: code without effect, misuse of the standard library
    - unused # staticcheck's U1000: code that nothing calls was meant to be called, or is left over
    - errcheck # an error of Write, Sync or Close that nobody looks at is a lost message
    - errorlint # callers test with errors.Is, so we wrap with %w and never compare or assert
    - exhaustive # a new command, effect or state must be thought of at every switch over it
    - forbidigo # clock, files and randomness have one home each, so that a seed replays a run
  settings:
    govet:
      enable-all: true
      disable:
        - fieldalignment # fields are grouped by owner; the hot types are measured instead
        - shadow # err in an inner scope is idiomatic
    errcheck:
      check-type-assertions: true # a panic in the loop of a shard stops all its queues
      exclude-functions:
        - fmt.Fprint # to a terminal, or to a writer that keeps its error
        - fmt.Fprintf
        - fmt.Fprintln
        - (github.com/boursemq/bourse/storage.File).Close # what must last is synced before
        - (*github.com/boursemq/bourse/storage.segmentFile).Close # the same
        - (*bytes.Buffer).Write # documented to return no error, like the next ones
        - (*strings.Builder).WriteString
        - (hash.Hash).Write
        - fmt.Print
        - fmt.Println
        - fmt.Printf
    staticcheck:
      # The default checks of the staticcheck command. The other style checks and the rewrites are matters of taste.
      checks: [all, -QF*, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
    exhaustive:
      default-signifies-exhaustive: false # default is for values that cannot be; it hides forgotten ones
    forbidigo:
      analyze-types: true
      exclude-godoc-examples: false # users copy them
      forbid:
        - pattern: ^time\.(Now|Sleep|After|NewTimer|AfterFunc|Tick|NewTicker|Since|Until)$
          pkg: ^time$
          msg: time comes from the Clock (internal/clock), so that tests and replicas can set it
        - pattern: ^os\.(Chdir|Chmod|Chown|Chtimes|Copy|Create|DirFS|Lchown|Link|Lstat|Mkdir|NewFile)
          pkg: ^os$
          msg: files are opened by storage.FS (storage/fs*.go), so that tests can fail and cut each call
        - pattern: ^os\.(Open|Read|Remove|Rename|Stat|Symlink|Truncate|Write)
          pkg: ^os$
          msg: files are opened by storage.FS (storage/fs*.go), so that tests can fail and cut each call
        - pattern: . # any name of it
          pkg: ^math/rand(/v2)?$
          msg: randomness is a seed that a test prints, or a hash of the message id
  exclusions:
    rules:
      - path: ^(internal/(clock|cli)|bench|examples|cmd|replicate)/.*$
        linters: [forbidigo]
        text: time comes from
      - path: ^(storage/fs.*\.go|(bench|examples|cmd|replicate|internal/cli|internal/test/((broker|engine|job|flow|rabbit)test|levels|planted|testenv))/.*|.*_test\.go)$
        linters: [forbidigo]
        text: files are opened
      - path: ^((bench|replicate/test/internal/faults|internal/test/(sim|sample|enginetest|brokertest|flowtest))/.*|(.*/)?[^/]*_test\.go)$
        linters: [forbidigo]
        text: randomness is
      # Sockets go by the real clock and the real file system, and clients spread their reconnects at random.
      - path: ^remote/
        linters: [forbidigo]
        text: time comes from
      - path: ^remote/(socket[a-z_]*|internal/client/connect)\.go$
        linters: [forbidigo]
      # So do requests to an object store, whose client also reads its credentials by itself.
      - path: ^s3bucket/
        linters: [forbidigo]
        text: time comes from|files are opened
      # It reads the sources and writes the manual.
      - path: ^admin/internal/refgen/
        linters: [forbidigo]
      # It starts real database servers.
      - path: ^outbox/dbtest/internal/databases/
        linters: [forbidigo]
      # They time the disk, which no test clock moves.
      - path: ^(storage/fs_datasync_linux\.go$|internal/diskhealth/)
        linters: [forbidigo]
        text: time comes from
      # What waits for a log handler is no business of the broker's clock.
      - path: ^internal/logging/logging\.go$
        linters: [forbidigo]
        text: time comes from
      # Tests may read the real clock (a deadline, a seed); that they do not sleep is left to review.
      - path: (_test\.go|^internal/test/(brokertest|buckettest|crossing|enginetest|jobtest|flowtest|remotetest|testenv)/.*)$
        linters: [forbidigo]
        text: time comes from
      # Tests look at what they are about, and switch over what they have.
      - path: _test\.go$
        linters: [errcheck, exhaustive]
      # The fault harness is a test too. Each of its parts takes a few of the many kinds of events and orders.
      - path: ^replicate/test/internal/faults/
        linters: [exhaustive]
      # A program that measures or shows something need not look at what closing brings.
      - path: ^(bench|examples)/
        linters: [errcheck]
        source: \.(Close|Remove|RemoveAll)\(

formatters:
  enable:
    - gofmt # the one format

issues:
  max-issues-per-linter: 0 # show everything at once
  max-same-issues: 0
