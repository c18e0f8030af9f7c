# golangci-lint 2.15.0; .ci/run runs it. "golangci-lint fmt" formats.
version: "2"

linters:
  default: none
  enable:
    - depguard    # the architecture: who may import what
    - errcheck    # an error that nobody looks at
    - errorlint   # errors compared with == or formatted without %w
    - forbidigo   # an interface that uses the store instead of internal/control
    - funlen      # a function that doesn't fit on a screen
    - godot       # a comment that is not a sentence
    - govet       # what the compiler lets pass: wrong formats, copied locks, lost cancels
    - ineffassign # a value assigned and never read
    - misspell    # the common misspellings
    - nolintlint  # an exemption that does not say of what and why
    - revive      # exported names without a doc comment, and other breaks with Go's usual forms
    - staticcheck # bugs and needless code
    - unparam     # a parameter or result that is always the same
    - unused      # dead code
    - usetesting  # t.Context, t.TempDir and t.Setenv not used where they belong
  settings:
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^(lease\.Store|cluster\.Store|control\.Store)\.(Commit|Read|List|Count|Follow|FollowRange|Silence)$|^cluster\.(Look|Watch|Retry)$
          msg: operations and reports belong to internal/control
    funlen:
      lines: 70
      statements: -1
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck] # cluster.ClusterInfo is about the whole cluster
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: var-naming
    staticcheck:
      checks:
        - all
        - -QF* # matters of taste
        - -ST1000 # comments are revive's
        - -ST1020
        - -ST1021
        - -ST1022
    depguard:
      # A row for each folder: all that its files may import. Tests may import what they need.
      # Names end in $ where only that very package is meant, not what lies below it.
      rules:
        cluster-knows-nothing-outside:
          list-mode: strict
          files: ["${base-path}/cluster/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/callback$
            - github.com/drm-cluster/drm/internal/memo$
            - github.com/drm-cluster/drm/internal/scan$
            - github.com/drm-cluster/drm/internal/times$
            - github.com/cespare/xxhash/v2$
            - github.com/drm-cluster/drm/internal/text$ # specs are read as people save them
        the-plan-is-pure: # no clock, no chance, no input: the same view gives every node the same plan
          list-mode: strict
          files: ["${base-path}/cluster/plan*.go", "!$test"]
          allow:
            - cmp$
            - maps$
            - math$
            - slices$
            - sort$
            - github.com/cespare/xxhash/v2$
        clustertest-is-memory-only:
          list-mode: strict
          files: ["${base-path}/cluster/clustertest/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
        lease-speaks-etcd:
          list-mode: strict
          files: ["${base-path}/lease/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - go.etcd.io/etcd/api/v3
            - go.etcd.io/etcd/client
            - go.uber.org/zap # etcd's client logs to it
            - golang.org/x/sys
            - google.golang.org/grpc
        state-is-kept-on-etcd:
          list-mode: strict
          files: ["${base-path}/state/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/lease$
        events-lie-on-etcd:
          list-mode: strict
          files: ["${base-path}/events/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/cespare/xxhash/v2$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/lease$
        metrics-speaks-prometheus: # of any node; whoever imports package drm links no built-in kind
          list-mode: strict
          files: ["${base-path}/internal/metrics/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/rates$ # per-resource metrics
            - github.com/drm-cluster/drm/state$ # what becomes of a write
            - github.com/prometheus
        metrics-adds-the-built-in-kinds:
          list-mode: strict
          files: ["${base-path}/metrics/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/metrics$
            - github.com/drm-cluster/drm/resources$
            - github.com/prometheus
        control-links-no-kind:
          list-mode: strict
          files: ["${base-path}/internal/control/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal/callback$
            - github.com/drm-cluster/drm/internal/mask$
            - github.com/drm-cluster/drm/internal/text$
            - github.com/drm-cluster/drm/internal/times$
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/nearest$
            - github.com/drm-cluster/drm/state$
        notice-links-no-kind:
          list-mode: strict
          files: ["${base-path}/internal/notice/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal/mask$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/state$
        rates-count:
          list-mode: strict
          files: ["${base-path}/internal/rates/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/times$
        term-formats-text:
          list-mode: strict
          files: ["${base-path}/internal/term/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/text$
            - golang.org/x/sys/unix$
        page-is-files:
          list-mode: strict
          files: ["${base-path}/internal/page/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
        server-speaks-http: # of any node
          list-mode: strict
          files: ["${base-path}/internal/server/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal/certs$
            - github.com/drm-cluster/drm/internal/control$
            - github.com/drm-cluster/drm/internal/history$
            - github.com/drm-cluster/drm/internal/mask$
            - github.com/drm-cluster/drm/internal/rates$
            - github.com/drm-cluster/drm/internal/page$
            - github.com/drm-cluster/drm/internal/sending$
            - github.com/drm-cluster/drm/internal/text$
            - github.com/drm-cluster/drm/internal/times$
        server-adds-the-built-in-kinds:
          list-mode: strict
          files: ["${base-path}/api/**", "${base-path}/internal/server/deliveries/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal/control$
            - github.com/drm-cluster/drm/internal/server
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/resources/webhook$
            - github.com/drm-cluster/drm/state$
        measure-runs-nodes: # beside etcd's own client, which it compares them with
          list-mode: strict
          files: ["${base-path}/measure/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/node$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/lease$
            - go.etcd.io/etcd/api/v3/v3rpc/rpctypes$
            - go.etcd.io/etcd/client/v3$
            - go.uber.org/zap$ # etcd's client logs to it
        small-tools-know-nothing-of-ours:
          list-mode: strict
          files: ["${base-path}/internal/build/**", "${base-path}/internal/callback/**", "${base-path}/internal/mask/**", "${base-path}/internal/memo/**", "${base-path}/internal/pool/**", "${base-path}/internal/times/**", "${base-path}/internal/turns/**", "!$test"]
          allow: [$gostd]
        internal-files-as-people-save-them:
          list-mode: strict
          files: ["${base-path}/internal/certs/**", "${base-path}/internal/envfile/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/text$
        internal-documents-read-yaml:
          list-mode: strict
          files: ["${base-path}/internal/documents/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/text$
            - go.yaml.in/yaml/v3$
        internal-text-reads-encodings:
          list-mode: strict
          files: ["${base-path}/internal/text/**", "!$test"]
          allow:
            - $gostd
            - golang.org/x/text/encoding
            - golang.org/x/text/transform$
        nearest-knows-words:
          list-mode: strict
          files: ["${base-path}/nearest/**", "!$test"]
          allow: [$gostd]
        resources-share-the-way-out:
          list-mode: strict
          files: ["${base-path}/resources/*.go", "!$test"]
          allow:
            - $gostd
            - golang.org/x/net/idna$
            - github.com/drm-cluster/drm/internal
            - code.dny.dev/ssrf$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/nearest$
            - github.com/expr-lang/expr
            - github.com/golang-jwt/jwt/v5$
            - golang.org/x/time/rate$
        resources-natsconn-speaks-nats:
          list-mode: strict
          files: ["${base-path}/resources/natsconn/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/resources$
            - github.com/nats-io/nats.go$
            - github.com/nats-io/nats.go/jetstream$
            - github.com/nats-io/nkeys$
        resources-natslog-reads-streams:
          list-mode: strict
          files: ["${base-path}/resources/natslog/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/natsconn$
            - github.com/nats-io/nats.go$
            - github.com/nats-io/nats.go/jetstream$
        resources-post-speaks-http:
          list-mode: strict
          files: ["${base-path}/resources/post/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/mask$
            - github.com/drm-cluster/drm/internal/tokens$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/build$
            - github.com/drm-cluster/drm/resources$
            - github.com/icholy/digest$
            - golang.org/x/net/http2$
        resources-redis-follows-redis:
          list-mode: strict
          files: ["${base-path}/resources/redis/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/redisconn$
            - github.com/drm-cluster/drm/sink$
            - github.com/drm-cluster/drm/state$
            - github.com/gomodule/redigo/redis$
        resources-redisconn-speaks-redis:
          list-mode: strict
          files: ["${base-path}/resources/redisconn/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/resources$
            - github.com/gomodule/redigo/redis$
        resources-trim-deletes-events:
          list-mode: strict
          files: ["${base-path}/resources/trim/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/internal/control$ # which keys a resource has
            - github.com/drm-cluster/drm/resources/webhook$ # what it needs of the log
            - github.com/drm-cluster/drm/state$
        resources-pull-polls:
          list-mode: strict
          files: ["${base-path}/resources/pull/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/post$
        resources-httppoll-hands-on-what-is-new:
          list-mode: strict
          files: ["${base-path}/resources/httppoll/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/stream$
            - github.com/drm-cluster/drm/internal/tokens$
            - github.com/drm-cluster/drm/internal/notice$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/rates$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/post$
            - github.com/drm-cluster/drm/resources/pull$
            - github.com/drm-cluster/drm/sink$
            - github.com/drm-cluster/drm/state$
            - golang.org/x/net/html/charset$
        resources-source-lists-others:
          list-mode: strict
          files: ["${base-path}/resources/source/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/tokens$
            - github.com/drm-cluster/drm/internal/notice$
            - github.com/drm-cluster/drm/internal/callback$
            - github.com/drm-cluster/drm/internal/control$
            - github.com/drm-cluster/drm/internal/text$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/pull$
            - github.com/drm-cluster/drm/state$
        resources-webhook-delivers-events:
          list-mode: strict
          files: ["${base-path}/resources/webhook/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/lease$ # whose store its Operator reads
            - github.com/drm-cluster/drm/nearest$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/natsconn$
            - github.com/drm-cluster/drm/resources/natslog$
            - github.com/drm-cluster/drm/resources/post$
            - github.com/drm-cluster/drm/state$
            - golang.org/x/time/rate$
        resources-websocket-speaks-websocket:
          list-mode: strict
          files: ["${base-path}/resources/websocket/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/post$
            - github.com/drm-cluster/drm/sink$
            - github.com/drm-cluster/drm/state$
            - github.com/gorilla/websocket$
            - golang.org/x/net/publicsuffix$
            - golang.org/x/time/rate$
        sinks-pass-on:
          list-mode: strict
          files: ["${base-path}/sink/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/resources$
            - github.com/drm-cluster/drm/resources/natsconn$
            - github.com/drm-cluster/drm/resources/post$
            - github.com/drm-cluster/drm/resources/redisconn$
            - github.com/nats-io/nats.go
        the-library-is-light: # who imports it links neither etcd's server nor what built-in kinds speak: TestLinks
          list-mode: strict
          files: ["${base-path}/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/state$
            - github.com/prometheus/client_golang/prometheus$
            - go.etcd.io/etcd/client/v3$ # whose Config programs have already
        supervise-watches-processes:
          list-mode: strict
          files: ["${base-path}/internal/supervise/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/footprint$
            - github.com/drm-cluster/drm/internal/logs$
            - github.com/drm-cluster/drm/lease$
            - golang.org/x/sys/unix$
        footprint-asks-the-system:
          list-mode: strict
          files: ["${base-path}/internal/footprint/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$ # whose events show a burst
            - golang.org/x/sys/unix$
        history-is-made-of-keys:
          list-mode: strict
          files: ["${base-path}/internal/history/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/internal/memo$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/times$
            - github.com/drm-cluster/drm/lease$ # how a range is said
        logs-tell-people:
          list-mode: strict
          files: ["${base-path}/internal/logs/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal/callback$
            - google.golang.org/grpc/grpclog$
        command-runs-programs:
          list-mode: strict
          files: ["${base-path}/internal/command/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - golang.org/x/sys/unix$
        schedule-parses-cron:
          list-mode: strict
          files: ["${base-path}/internal/schedule/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/lease$
            - github.com/netresearch/go-cron$
        node-links-no-kind:
          list-mode: strict
          files: ["${base-path}/internal/node/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/state$
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/sys/windows$
        dev-runs-etcd:
          list-mode: strict
          files: ["${base-path}/internal/dev/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/resources
            - github.com/gorilla/websocket$ # the feed
            - github.com/standard-webhooks/standard-webhooks/libraries/go$ # by which "drm receive" verifies
            - go.etcd.io/etcd/server/v3/embed$
            - go.etcd.io/etcd/server/v3/storage/wal$ # how much room it takes
        diagnose-examines-clusters:
          list-mode: strict
          files: ["${base-path}/internal/diagnose/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/lease$
            - github.com/drm-cluster/drm/measure$
        specfile-reads-specs:
          list-mode: strict
          files: ["${base-path}/internal/specfile/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/kinds$
            - github.com/drm-cluster/drm/nearest$
            - github.com/drm-cluster/drm/resources$
        kinds-are-gathered:
          list-mode: strict
          files: ["${base-path}/kinds/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm
        drmtest-is-memory-only: # users' tests need no etcd
          list-mode: strict
          files: ["${base-path}/drmtest/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/cluster/clustertest$
            - github.com/drm-cluster/drm/internal/control$
            - github.com/drm-cluster/drm/internal/node$
            - github.com/drm-cluster/drm/internal/times$
            - github.com/drm-cluster/drm/lease$ # how a range is said
        examples-use-the-library:
          list-mode: strict
          files: ["${base-path}/examples/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm$
            - github.com/drm-cluster/drm/kinds$
        cmd-has-flags-and-printing:
          list-mode: strict
          files: ["${base-path}/cmd/**", "!$test"]
          allow:
            - $gostd
            - github.com/drm-cluster/drm$
            - github.com/drm-cluster/drm/cluster$
            - github.com/drm-cluster/drm/events$
            - github.com/drm-cluster/drm/internal
            - github.com/drm-cluster/drm/kinds$
            - github.com/drm-cluster/drm/lease$ # how to reach etcd; forbidigo keeps it from the keys
            - github.com/drm-cluster/drm/nearest$
            - github.com/drm-cluster/drm/resources
            - github.com/drm-cluster/drm/state$
            - github.com/spf13/cobra$
            - github.com/spf13/cobra/doc$ # manual pages
            - github.com/spf13/pflag$
            - golang.org/x/crypto/x509roots/fallback/bundle$
            - golang.org/x/sys/unix$
        a-new-folder-gets-a-row:
          list-mode: strict
          files:
            - "${base-path}/**"
            - "!$test"
            - "!${base-path}/*.go"
            - "!${base-path}/api/**"
            - "!${base-path}/cluster/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/drmtest/**"
            - "!${base-path}/events/**"
            - "!${base-path}/examples/**"
            - "!${base-path}/internal/**"
            - "!${base-path}/kinds/**"
            - "!${base-path}/lease/**"
            - "!${base-path}/measure/**"
            - "!${base-path}/metrics/**"
            - "!${base-path}/nearest/**"
            - "!${base-path}/resources/*.go"
            - "!${base-path}/resources/natsconn/**"
            - "!${base-path}/resources/natslog/**"
            - "!${base-path}/resources/httppoll/**"
            - "!${base-path}/resources/post/**"
            - "!${base-path}/resources/pull/**"
            - "!${base-path}/resources/redis/**"
            - "!${base-path}/resources/redisconn/**"
            - "!${base-path}/resources/source/**"
            - "!${base-path}/resources/trim/**"
            - "!${base-path}/resources/webhook/**"
            - "!${base-path}/resources/websocket/**"
            - "!${base-path}/sink/**"
            - "!${base-path}/state/**"
            - "!${base-path}/test/**"
          allow: [$gostd]
  exclusions:
    generated: strict
    presets:
      - std-error-handling # Close, Flush and prints need no check
    rules:
      - linters: [errcheck] # waiting for the end of a goroutine, whatever it ended with
        source: ^\s*<-
      - linters: [staticcheck] # net/http, which is to replace it, does not tell which requests a server has not looked at
        path: ^resources/post/
        text: golang.org/x/net/http2
      - linters: [forbidigo]
        path-except: ^(cmd/|internal/server/|internal/dev/|[^/]*$)
      - linters: [forbidigo]
        path: _test\.go
      - linters: [staticcheck] # what is deprecated must go on working
        path: _test\.go|^test/offered/
        text: "SA1019: \"?(github.com/drm-cluster/drm/|events|metrics|resources|state|p\\d+\\.)"
      - linters: [unparam] # helpers of tests read better with all that they could be told
        path: _test\.go

formatters:
  enable:
    - gofumpt
    - goimports
  settings:
    goimports:
      local-prefixes:
        - github.com/drm-cluster/drm
    gofumpt:
      module-path: github.com/drm-cluster/drm

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
