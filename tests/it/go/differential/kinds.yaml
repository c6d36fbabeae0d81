# The differences that `go::differential` permits, for each baseline. The first entry that matches names the kind.
#
# row:        words from the row that documents it, in compat/DEVIATIONS.md or in CHANGELOG.md
# situation:  a regular expression for the step and its circumstances
# difference: a regular expression for a line of the form "path: baseline => tested"
# exception:  a regular expression for the breaches of the rule that are permitted, with the reason in a comment

Go:
  - row: creating or replacing a pin
    situation: ^Pinsvc
    difference: 'status: 200 => 202'

  - row: "`delegates`"
    situation: ^Pinsvc
    difference: '\.delegates: '

  - row: list order and `created`
    situation: ^Pinsvc
    difference: '\.created: .* => .*fraction'

  - row: other filters beside `cid`
    situation: ^Pinsvc List.*cid=.*&
    difference: \.(count|results)

  - row: the daemon's headers if only the connector has its address
    situation: ^Proxy.*ConnectorOnly
    difference: '^response\.headers\.(vary|access-control-expose-headers): "<absent>"'

  - row: "`Name` in upload events"
    situation: ^Proxy Add.*progress=true
    difference: ^response\.body\.\d

  - row: arguments of `add`, `pin/add`, `pin/rm`, `pin/ls`
    situation: ^Proxy (Status.*arg=/ipfs|List.*type=direct|(Status|List).*type=.*a direct pin exists)
    difference: ^response

  # The request itself asks for less.
  - row: "`POST /pins/{cid}?mode=direct`"
    situation: ^(Rest Pin:.POST./pins/Qm.*mode=direct|Proxy Pin.*recursive=false)
    difference: mode|max_depth|overruled|^state\.daemons
    exception: ^rule\.depth

  - row: "`POST /pins/{cid}?mode=direct`"
    situation: ^(Rest Pin:.POST./pins/Qm.*mode=direct|Proxy Pin.*recursive=false).*; was recursive
    difference: '^response\.(status: 500 => 200|body)|^state'

  # The upper peer asks for a direct pin.
  - row: "`POST /pins/{cid}?mode=direct`"
    situation: BelowGo
    difference: '^state\.daemons\.\*: \["recursive on \d"\] => \["direct on \d"\]'
    exception: ^rule\.depth

  - row: "`block/put` of an upper Go peer"
    situation: Add:.*(Above|Below)Go.*; the baseline failed.*failed to put block
    difference: ""

  - row: the daemon refuses `pin/update`
    situation: Update:.*; the baseline is stuck
    difference: '^state\.(daemons|is_stuck: true)'

  - row: unpinning a missing pin fails in the upper cluster
    situation: Status.*(Above|Below)Go
    difference: 'pin is not part of the pinset|unpin_error|status: 200 => 204|trailers'

  - row: a streamed upload that fails after its first file
    situation: ^Rest Add.*; the baseline failed
    difference: ^response\.body

  - row: the root of a sharded file in `pin/ls`
    situation: ^Proxy (Status|List).*(stream=true|type=direct).*a sharded file exists
    difference: ^response

  - row: shards of a failed upload
    situation: shard=true.*; the baseline failed
    difference: '^state\.(daemons|pinset)\.\*: .* => "<absent>"'

  - row: its root is listed, with the status of its weakest shard
    situation: ^Pinsvc (List|Status).*a sharded file exists
    difference: ^response

  - row: a sharded file in a request to pin or update
    situation: (Pin|Add|Update):.*a sharded file exists; the baseline failed.*(tracking method|pin type cannot be updated)
    difference: ""

  - row: direct pins (`add/sharded` 6)
    situation: ^Ctl.*--wait.*; the baseline failed.*attempting to reach status
    difference: ^response

  # The request itself asks for less. Go makes the pin recursive by accident.
  - row: the options that a pin omits
    situation: Pin:.*mode=direct.*; Raft
    difference: ^state\.daemons
    exception: ^rule\.depth

  - row: an upload of content that is pinned
    situation: Add.*; was
    difference: ^state\.

  - row: a peer of `--allocations` does not get the pin
    situation: ^Ctl.*--allocations
    difference: '^response\.stderr: "" => "Warning: not allocated to'

  - row: "`pin-update` onto an existing pin"
    situation: ^(Rest|Ctl|Pinsvc) Update.*; was
    difference: '^(state\.pinset|response\.body)\.\*\.(allocations|replication_factor|expire_at|mode|max_depth)|^state\.daemons|^response\.body(: .*\| PIN.* => .*\| PIN|\.\*\.peer_map)'

  - row: holders of a pin that is allocated again
    situation: ^(Rest|Ctl|Pinsvc) (Add|Pin|Update).*; was
    difference: '(allocations|daemons\.\*): \["[^"]+"\] => \[("[^"]+",?)+\]$'

  - row: holders of a pin that is allocated again
    situation: ^Ctl Pin.*; was .* with factor (2|-1)
    difference: '^response\.body(: .*Factor: 1--1 .* => .*Factor: 1--1 |\.\*\.peer_map\.\*\.(status|timestamp))'

  # The daemons have the shards, and so no recursive pin of the root.
  - row: a sharded file in a request to pin or update
    situation: Update:.*; was direct meta-pin
    exception: ^rule\.replicas
    difference: '^(state\.pinset|response\.body)\.\*\.(type|reference|shard_size|max_depth|mode)|^state\.(pinset|daemons)|^response\.body: '

  - row: direct pins (`add/sharded` 6)
    situation: ^((Rest|Ctl) Status|Pinsvc (List|Status)).*a direct pin exists
    difference: '(?i)unexpectedly_unpinned|should be pinned|\.count:|(\*|body|results): ("<absent>"|\[)|status: 20[04] => 20[04]'

  # Go makes the direct pin of a shard index recursive by accident. The shards have their own pins.
  - row: the options that a pin omits
    situation: (Pin|Add|Update):.*; Raft
    difference: ^state\.|\.(mode|max_depth|metadata|name|meta)
    exception: '^rule\.depth: bafyrei'

  # ctl prints the name that Go has copied from the previous pin.
  - row: the options that a pin omits
    situation: '^Ctl Pin:.*; Raft'
    difference: '^response\.body: \["\w+ \| \w+:.* => \["\w+:'

  - row: the options of a replacement pin
    situation: ^Pinsvc Update
    difference: ^state\.pinset\.\*\.(name|metadata|replication_factor|allocations|shard_size|pin_update|expire_at)|\.pin\.(meta|name)

  - row: the old pin in `pin/update` with unpin
    situation: ^(Pinsvc|Proxy) Update.*AboveGo
    difference: '^state\.(daemons|pinset)\.\*: "<absent>" =>'

  # The operator has chosen lower factors for that pin before.
  - row: pinning a CID again
    situation: ^Proxy (Pin|Add|Update).*; was .* with factor 1
    difference: ^state\.daemons
    exception: ^rule\.replicas

  - row: pinning a CID again
    situation: ^Proxy (Pin|Add|Update).*; was
    difference: ^state\.(daemons|pinset\.\*\.(name|metadata|replication_factor|allocations|shard_size|pin_update|expire_at))

Release: []
