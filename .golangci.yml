# golangci-lint 2.15.0; .ci/run runs it. "golangci-lint fmt" formats.
version: "2"

linters:
  default: none
  enable:
    - depguard    # imports that violate the layers
    - errcheck    # unchecked errors
    - errorlint   # errors compared with == or formatted without %w
    - forbidigo   # an interface that uses the store instead of internal/control
    - funlen      # a function that doesn't fit on a screen
    - godot       # a comment that is not a sentence
    - govet       # wrong formats, copied locks, lost cancels
    - ineffassign # a value assigned and never read
    - misspell    # the common misspellings
    - nolintlint  # a nolint directive without a linter and a reason
    - revive      # exported names without a doc comment, and other style violations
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
      # Six layers: a package may import its own layer and those below it. Each rule also lists the layer's external
      # modules. Tests may import anything. A name that ends in $ excludes subpackages.
      rules:
        1-interfaces: # flags, printing and forwarding
          list-mode: strict
          files:
            - "${base-path}/*.go"
            - "${base-path}/{api,cmd,drmtest,examples,kinds,metrics}/**"
            - "${base-path}/internal/{command,specfile}/**"
            - "!$test"
          allow: [
            $gostd, github.com/drm-cluster/drm, github.com/prometheus, github.com/spf13, go.etcd.io/etcd/client/v3$,
            golang.org/x]
          deny: [{pkg: github.com/drm-cluster/drm/test, desc: it is for tests}]
        2-assembly: # nodes, HTTP and tools; TestLinks keeps the kinds and etcd's server out of the library
          list-mode: strict
          files:
            - "${base-path}/measure/**"
            - "${base-path}/internal/{dev,diagnose,metrics,node,schedule,server,supervise}/**"
            - "!$test"
          allow: [
            $gostd, &cluster github.com/drm-cluster/drm/cluster$, &events github.com/drm-cluster/drm/events$,
            &internal github.com/drm-cluster/drm/internal, &lease github.com/drm-cluster/drm/lease$,
            &resources github.com/drm-cluster/drm/resources, &state github.com/drm-cluster/drm/state$,
            github.com/drm-cluster/drm/measure$, github.com/gorilla/websocket$, github.com/netresearch/go-cron$,
            github.com/prometheus, github.com/standard-webhooks, go.etcd.io/etcd, go.uber.org/zap$, golang.org/x/sys]
          deny:
            - &command {pkg: github.com/drm-cluster/drm/internal/command, desc: it is in layer 1}
            - &specfile {pkg: github.com/drm-cluster/drm/internal/specfile, desc: it is in layer 1}
        3-kinds: # resource kinds and sinks
          list-mode: strict
          files: ["${base-path}/{resources,sink}/**", "${base-path}/internal/{expr,notice,stream,tokens}/**", "!$test"]
          allow: [
            $gostd, *cluster, *events, *internal, *lease, *resources, *state, github.com/drm-cluster/drm/sink$,
            &nearest github.com/drm-cluster/drm/nearest$, code.dny.dev/ssrf$, github.com/expr-lang/expr,
            github.com/golang-jwt/jwt/v5$, github.com/gomodule/redigo/redis$, github.com/gorilla/websocket$,
            github.com/icholy/digest$, github.com/nats-io, golang.org/x]
          deny:
            - *command
            - *specfile
            - &dev {pkg: github.com/drm-cluster/drm/internal/dev, desc: it is in layer 2}
            - &diagnose {pkg: github.com/drm-cluster/drm/internal/diagnose, desc: it is in layer 2}
            - &metrics {pkg: github.com/drm-cluster/drm/internal/metrics, desc: it is in layer 2}
            - &node {pkg: github.com/drm-cluster/drm/internal/node, desc: it is in layer 2}
            - &schedule {pkg: github.com/drm-cluster/drm/internal/schedule, desc: it is in layer 2}
            - &server {pkg: github.com/drm-cluster/drm/internal/server, desc: it is in layer 2}
            - &supervise {pkg: github.com/drm-cluster/drm/internal/supervise, desc: it is in layer 2}
        4-control: # operations, and the one report of a resource
          list-mode: strict
          files: ["${base-path}/internal/{control,history}/**", "!$test"]
          allow: [$gostd, *cluster, *events, *internal, *lease, *nearest, *state]
          deny: [
            *command, *specfile, *dev, *diagnose, *metrics, *node, *schedule, *server, *supervise,
            &expr {pkg: github.com/drm-cluster/drm/internal/expr, desc: it is in layer 3},
            &notice {pkg: github.com/drm-cluster/drm/internal/notice, desc: it is in layer 3},
            &stream {pkg: github.com/drm-cluster/drm/internal/stream, desc: it is in layer 3},
            &tokens {pkg: github.com/drm-cluster/drm/internal/tokens, desc: it is in layer 3}]
        5-store: # etcd
          list-mode: strict
          files: ["${base-path}/{events,lease,state}/**", "!$test"]
          allow: [
            $gostd, *cluster, *internal, *lease, github.com/cespare/xxhash/v2$, go.etcd.io/etcd/api/v3,
            go.etcd.io/etcd/client, go.uber.org/zap$, golang.org/x/sys, google.golang.org/grpc]
          deny: [
            *command, *specfile, *dev, *diagnose, *metrics, *node, *schedule, *server, *supervise,
            *expr, *notice, *stream, *tokens,
            {pkg: github.com/drm-cluster/drm/internal/control, desc: it is in layer 4},
            {pkg: github.com/drm-cluster/drm/internal/history, desc: it is in layer 4}]
        6-protocol: # cluster, the small helpers, and any new package until another layer names it
          list-mode: strict
          files:
            - "${base-path}/*/**"
            - "!${base-path}/{api,cmd,drmtest,events,examples,kinds,lease,measure,metrics,resources,sink,state,test}/**"
            - "!${base-path}/internal/{command,specfile,dev,diagnose,metrics,node,schedule,server,supervise}/**"
            - "!${base-path}/internal/{expr,notice,stream,tokens,control,history}/**"
            - "!$test"
          allow: [
            $gostd, *cluster, github.com/drm-cluster/drm/internal/callback$, github.com/drm-cluster/drm/internal/memo$,
            github.com/drm-cluster/drm/internal/scan$, github.com/drm-cluster/drm/internal/text$,
            github.com/drm-cluster/drm/internal/times$, github.com/cespare/xxhash/v2$, go.yaml.in/yaml/v3$, golang.org/x,
            google.golang.org/grpc/grpclog$]
        pure-plan: # no clock, randomness or I/O, so that the same view gives every node the same plan
          list-mode: strict
          files: ["${base-path}/cluster/plan*.go", "!$test"]
          allow: [cmp$, maps$, math$, slices$, sort$, github.com/cespare/xxhash/v2$]
  exclusions:
    generated: strict
    presets:
      - std-error-handling # Close, Flush and prints need no check
    rules:
      - linters: [errcheck] # a receive that only waits for a goroutine
        source: ^\s*<-
      - linters: [staticcheck] # its replacement, net/http, doesn't report which requests were not processed
        path: ^resources/post/
        text: golang.org/x/net/http2
      - linters: [forbidigo]
        path-except: ^(cmd/|internal/server/|internal/dev/|[^/]*$)
      - linters: [forbidigo]
        path: _test\.go
      - linters: [staticcheck] # deprecated names are still tested
        path: _test\.go|^test/offered/
        text: "SA1019: \"?(github.com/drm-cluster/drm/|events|metrics|resources|state|p\\d+\\.)"
      - linters: [unparam] # test helpers read better with explicit arguments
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
