# The REST API, port 9094, as ipfs-cluster 1.1.6 answers it. Served as JSON at /openapi.json; the test `openapi` holds
# it against the table of routes and against what the parsers read.
#
# A response with `x-newline-separated: true` is a sequence of JSON documents, one a line and a chunk each; its schema
# is that of one of them.
openapi: 3.0.3
info:
  title: IPFS Cluster REST API
  version: 1.1.6
  description: >-
    Pins, peers and uploads of an IPFS cluster. Parameters that a route does not name are ignored, but pin options that
    cannot be read are refused on every route with a CID or a path. A trailing slash is answered by a redirect, except
    below `/folders/`. The routes below `/tree`, `/trash` and `/folders` refuse unknown parameters.
    With `Prefer: omissions`, the response header `X-Cluster-Omissions` names the offline members that were not asked, and
    says if the peer has not received the pinset, may lack the pins of a lost database, or knows no Raft leader.
    With `Prefer: error-codes`, the header `X-Cluster-Failure` of an error response gives its code, such as `pin_not_found`.
servers:
  - url: http://127.0.0.1:9094
  - { url: ".", description: "The address that serves this document, including the path prefix of a reverse proxy" }
# with credentials configured, every route but /health and /health/ready asks for them; without, none does
security:
  - {}
  - basic: []
  - bearer: []
tags:
  - { name: pins }
  - { name: files }
  - { name: peers }
  - { name: health }
  - { name: tokens }
paths:
  /id:
    get:
      operationId: id
      tags: [peers]
      summary: This peer
      responses:
        "200": { description: Who it is, content: { application/json: { schema: { $ref: "#/components/schemas/Id" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /version:
    get:
      operationId: version
      tags: [peers]
      summary: The version of the API
      responses:
        "200": { description: The version, content: { application/json: { schema: { $ref: "#/components/schemas/Version" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers:
    get:
      operationId: peers
      tags: [peers]
      summary: All peers
      responses:
        "200":
          description: One document a peer
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/Id" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: peerAdd
      tags: [peers]
      summary: Adds a peer
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/AddPeer" } } }
      responses:
        "200": { description: The peer, content: { application/json: { schema: { $ref: "#/components/schemas/Id" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        # also where the peer cannot be found
        "500": { $ref: "#/components/responses/Failed" }
  /peers/missing:
    get:
      operationId: missingPeers
      tags: [peers]
      summary: Members that do not ping, until they are removed
      responses:
        "200": { description: The members, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/MissingPeer" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/{peer}:
    parameters:
      - { $ref: "#/components/parameters/peer" }
    delete:
      operationId: peerRemove
      tags: [peers]
      summary: Removes a peer
      parameters:
        - { name: force, in: query, description: "Remove it even if it has pinned content that no other peer has", schema: { type: boolean } }
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /add:
    post:
      operationId: add
      tags: [pins]
      summary: Uploads and pins files
      description: >-
        With `stream-channels=false` the answer is one list, or one error; otherwise a document for each entry, and
        failures come in the trailer `X-Stream-Error`. Kubo's options `to-files` and `cid-base` are refused.
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { name: mode, in: query, description: "A number such as `0644` is the file mode of all entries; a pin mode has no effect", schema: { type: string } }
        - { $ref: "#/components/parameters/replication" }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/shard-size" }
        - { $ref: "#/components/parameters/user-allocations" }
        - { $ref: "#/components/parameters/expire-at" }
        - { $ref: "#/components/parameters/expire-in" }
        - { $ref: "#/components/parameters/pin-update" }
        - { $ref: "#/components/parameters/origins" }
        - { $ref: "#/components/parameters/meta" }
        - name: existing
          in: query
          description: >-
            What happens if the caller already has a claim on the CID. With `replace`, the request's options apply, and omitted
            replication factors are the defaults. With `merge`, omitted factors are kept. With `keep`, the existing options take
            precedence. In each case the claim keeps the later expiry, the larger factors, its other metadata and its earlier names.
          schema: { type: string, enum: [replace, merge, keep], default: replace }
        - { name: layout, in: query, description: Shape of a file's DAG, schema: { type: string, enum: [balanced, trickle] } }
        - { name: chunker, in: query, description: "`size-N`, `rabin-MIN-AVG-MAX` or `buzhash`", schema: { type: string }, example: size-262144 }
        - { name: hash, in: query, description: Name of the hash function, schema: { type: string }, example: sha2-256 }
        - { name: format, in: query, description: Files or one CAR, schema: { type: string, enum: [unixfs, car] } }
        - { name: local, in: query, description: Blocks go to this peer's daemon first, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: recursive, in: query, description: Not used, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: hidden, in: query, description: Not used, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: wrap-with-directory, in: query, description: Puts a directory around all, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: shard, in: query, description: Splits the DAG among peers, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: progress, in: query, description: Sends events with bytes, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: cid-version, in: query, schema: { type: integer }, example: 1 }
        - { name: raw-leaves, in: query, description: Leaves are raw blocks, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: stream-channels, in: query, description: Answers while it adds, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: nocopy, in: query, description: References files instead of copying them, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: no-pin, in: query, description: Adds blocks alone, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: only-hash, in: query, description: Computes the CIDs and stores nothing, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: trickle, in: query, description: The same as `layout=trickle`, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: inline, in: query, description: Inlines small blocks into their CIDs, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: inline-limit, in: query, description: "Largest inlined block: 32 bytes by default, at most 64", schema: { type: integer } }
        - { name: max-file-links, in: query, description: Most links in a node of a file, schema: { type: integer } }
        - { name: max-directory-links, in: query, description: A directory with more entries becomes a HAMT, schema: { type: integer } }
        - { name: max-hamt-fanout, in: query, description: A power of two from 8 to 1024, schema: { type: integer } }
        - { name: empty-dirs, in: query, description: "With `false`, empty directories are left out", schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: preserve-mode, in: query, description: Stores the mode in each part's form name, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: preserve-mtime, in: query, description: Stores the time in each part's form name, schema: { $ref: "#/components/schemas/Boolean" } }
        - { name: mtime, in: query, description: Modification time of all entries in Unix seconds, schema: { type: integer } }
        - { name: mtime-nsecs, in: query, description: Nanoseconds of `mtime`, schema: { type: integer } }
      requestBody:
        required: true
        content:
          multipart/form-data:
            schema:
              type: object
              required: [file]
              properties: { file: { type: string, format: binary } }
      responses:
        "200":
          description: One document an entry
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content:
            application/json:
              schema:
                oneOf:
                  - { $ref: "#/components/schemas/AddedOutput" }
                  - { type: array, items: { $ref: "#/components/schemas/AddedOutput" } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/OverQuota" }
        # with stream-channels=false; wrong hashes and chunkers too
        "500": { $ref: "#/components/responses/Failed" }
  /allocations:
    get:
      operationId: allocations
      tags: [pins]
      summary: The pinset
      description: >-
        With conditions, an order or a limit only what they ask for is read. The header `X-Next-Cursor` has the cursor
        of the next page and is absent on the last one; a page may have fewer pins than its limit, even none.
      parameters:
        - name: filter
          in: query
          description: "Kinds of pins, separated by commas: `pin`, `meta-pin`, `clusterdag-pin`, `shard-pin`, `all`"
          schema: { type: string }
          example: pin,meta-pin
        - { $ref: "#/components/parameters/find-name" }
        - { $ref: "#/components/parameters/find-match" }
        - { $ref: "#/components/parameters/find-meta" }
        - { $ref: "#/components/parameters/find-text" }
        - { $ref: "#/components/parameters/find-peer" }
        - { $ref: "#/components/parameters/find-everywhere" }
        - { $ref: "#/components/parameters/find-after" }
        - { $ref: "#/components/parameters/find-before" }
        - { $ref: "#/components/parameters/sort" }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/cursor" }
      responses:
        "200":
          description: One document a pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" }, X-Next-Cursor: { $ref: "#/components/headers/NextCursor" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /allocations/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: allocation
      tags: [pins]
      summary: One pin of the pinset
      responses:
        "200": { description: The pin, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins:
    get:
      operationId: statusAll
      tags: [pins]
      summary: Status of pins on all peers
      description: Conditions, order and pages are those of `GET /allocations`; beside `cids` they do not count
      parameters:
        - name: filter
          in: query
          description: >-
            Statuses, separated by commas: `cluster_error`, `pin_error`, `unpin_error`, `error`, `pinned`, `pinning`,
            `unpinning`, `unpinned`, `remote`, `pin_queued`, `unpin_queued`, `queued`, `sharded`,
            `unexpectedly_unpinned`. Unknown ones are ignored beside a known one
          schema: { type: string }
          example: pinned,pin_error
        - name: cids
          in: query
          description: CIDs, separated by commas; the filter does not count then
          schema: { type: string }
          example: bafkqabdsnuqgc
        - { $ref: "#/components/parameters/local" }
        - { $ref: "#/components/parameters/find-name" }
        - { $ref: "#/components/parameters/find-match" }
        - { $ref: "#/components/parameters/find-meta" }
        - { $ref: "#/components/parameters/find-text" }
        - { $ref: "#/components/parameters/find-peer" }
        - { $ref: "#/components/parameters/differ" }
        - name: failures
          in: query
          description: "`true`: the pins that have failed or were lost, with their `failures`; no other parameter counts then"
          schema: { type: string, enum: ["true", "false"] }
        - { $ref: "#/components/parameters/find-everywhere" }
        - { $ref: "#/components/parameters/find-after" }
        - { $ref: "#/components/parameters/find-before" }
        - { $ref: "#/components/parameters/sort" }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/cursor" }
      responses:
        "200":
          description: One document a pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" }, X-Next-Cursor: { $ref: "#/components/headers/NextCursor" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/GlobalPinInfo" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/recover:
    post:
      operationId: recoverAll
      tags: [pins]
      summary: Tries again whatever failed
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200":
          description: One document a pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/GlobalPinInfo" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: status
      tags: [pins]
      summary: Status of a pin on all peers
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200": { description: The status, content: { application/json: { schema: { $ref: "#/components/schemas/GlobalPinInfo" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: pin
      tags: [pins]
      summary: Pins a CID
      description: >-
        The request changes only the caller's claim. The options replace those of the users' claim. A token with the
        scope `add` gets its own claim, even if the pin exists, and that claim can only grow.
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/mode" }
        - { $ref: "#/components/parameters/replication" }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/shard-size" }
        - { $ref: "#/components/parameters/user-allocations" }
        - { $ref: "#/components/parameters/expire-at" }
        - { $ref: "#/components/parameters/expire-in" }
        - { $ref: "#/components/parameters/pin-update" }
        - { $ref: "#/components/parameters/origins" }
        - { $ref: "#/components/parameters/meta" }
      responses:
        "200": { description: The pin as it was accepted, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/OverQuota" }
        # the pin to update from
        "404": { $ref: "#/components/responses/NotFound" }
        # replication factors that cannot be, an expiry in the past, another mode than it has
        "500": { $ref: "#/components/responses/Failed" }
    patch:
      operationId: editPin
      tags: [pins]
      summary: Changes options of a pin; those that are not named stay
      description: >-
        A parameter without a value empties its option. Metadata keys that start with `pinned-for:` are refused with
        status 400.
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/replication" }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/expire-at" }
        - { $ref: "#/components/parameters/expire-in" }
        - { $ref: "#/components/parameters/origins" }
        - { $ref: "#/components/parameters/meta" }
        - name: remove-meta
          in: query
          description: Keys of metadata that go
          schema: { type: array, items: { type: string } }
      responses:
        "200": { description: The pin as it stands now, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        # replication factors that cannot be, an expiry in the past, parts of a sharded pin
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: unpin
      tags: [pins]
      summary: Unpins a CID
      description: >-
        Ends all claims except those of published names and of tokens with the scope `own`. If the pin stays for them, `kept_for`
        names them. The response is 400 if it had no other claim. `POST /removed/{hash}/restore` undoes the request.
      parameters:
        - { $ref: "#/components/parameters/everyone" }
        - { $ref: "#/components/parameters/spareGuests" }
      responses:
        "200": { description: The pin that was removed, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        # shards and other parts of a pin
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/recover:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    post:
      operationId: recover
      tags: [pins]
      summary: Tries a pin again
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200": { description: The status, content: { application/json: { schema: { $ref: "#/components/schemas/GlobalPinInfo" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        # with local=true
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/why:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: why
      tags: [pins]
      summary: All that is known of a CID, and what happens next
      responses:
        "200": { description: What is known, content: { application/json: { schema: { $ref: "#/components/schemas/Why" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/claims:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: claims
      tags: [pins]
      summary: Lists the parties that need a pin
      description: >-
        Each party has its own claim, with its own options. The pin has the highest replication factors and the latest
        expiry of its claims, and ends with its last claim.
      responses:
        "200": { description: "The claims, at least one", content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Claim" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: endClaim
      tags: [pins]
      summary: Ends the claim of one party
      description: Needs the scope `write`. The pin stays if another party needs it. The response is 404 if the party has no claim.
      parameters:
        - { name: party, in: query, required: true, description: "`user`, `token/NAME`, `secret/NAME` or `cluster/ID`", schema: { type: string }, example: token/eva }
      responses:
        "200": { description: The pin as it was, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/names:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    delete:
      operationId: removePinName
      tags: [pins]
      summary: Removes one name of a pin
      description: >-
        If the content was also uploaded under another name, the pin stays under that name, and the response has `kept_for`.
        Otherwise this is an unpin. The response is 400 if the pin has only other names.
      parameters:
        - { name: name, in: query, required: true, description: "The name of an upload, or its file name if it had none", schema: { type: string }, example: daily }
      responses:
        "200": { description: The pin as it was, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /replicas:
    get:
      operationId: replicas
      tags: [pins]
      summary: Counts the replicas of some pins
      description: >-
        A replica counts if its peer confirms it. Untrusted peers count only beside a trusted replica, and a sharded pin has
        the replicas of its weakest shard. CIDs that are not in the pinset are left out.
      parameters:
        - { name: cids, in: query, required: true, description: "At most 64 CIDs, separated by commas", schema: { type: string } }
        - { name: verify, in: query, description: "Counts only trusted peers whose daemons have read the replica. A large replica is `pinning` until it has been read, so repeat the request", schema: { type: boolean } }
      responses:
        "200": { description: "One count for each pin", content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/ReplicaCount" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/fetching:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: fetching
      tags: [pins]
      summary: How far the peers are that fetch the content of a pin
      parameters:
        - { name: percent, in: query, description: Whether to add the sizes and a percentage, schema: { type: boolean } }
      responses:
        "200": { description: The peers whose daemons fetch it, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Fetching" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{keyType}/{path}:
    parameters:
      - { name: keyType, in: path, required: true, schema: { type: string, enum: [ipfs, ipns, ipld] } }
      - { name: path, in: path, required: true, description: "The rest of an IPFS path, with slashes", schema: { type: string }, example: bafkqabdsnuqgc }
    post:
      operationId: pinPath
      tags: [pins]
      summary: Resolves a path and pins it
      parameters:
        - { $ref: "#/components/parameters/name" }
        - { $ref: "#/components/parameters/mode" }
        - { $ref: "#/components/parameters/replication" }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/shard-size" }
        - { $ref: "#/components/parameters/user-allocations" }
        - { $ref: "#/components/parameters/expire-at" }
        - { $ref: "#/components/parameters/expire-in" }
        - { $ref: "#/components/parameters/pin-update" }
        - { $ref: "#/components/parameters/origins" }
        - { $ref: "#/components/parameters/meta" }
      responses:
        "200": { description: The pin as it was accepted, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "409": { $ref: "#/components/responses/OverQuota" }
        "404": { $ref: "#/components/responses/NotFound" }
        # also where the path cannot be resolved
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: unpinPath
      parameters:
        - { $ref: "#/components/parameters/everyone" }
        - { $ref: "#/components/parameters/spareGuests" }
      tags: [pins]
      summary: Resolves a path and unpins it
      responses:
        "200": { description: The pin that was removed, content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /files:
    get:
      operationId: files
      tags: [pins]
      summary: Lists pins with the size, kind and file name of their content
      description: Conditions and pages work as for `/allocations`.
      parameters:
        - { name: filter, in: query, description: Types of pins as for `/allocations`, schema: { type: string }, example: pin }
        - { $ref: "#/components/parameters/find-name" }
        - { $ref: "#/components/parameters/find-match" }
        - { $ref: "#/components/parameters/find-meta" }
        - { $ref: "#/components/parameters/find-text" }
        - { $ref: "#/components/parameters/find-peer" }
        - { $ref: "#/components/parameters/find-everywhere" }
        - { $ref: "#/components/parameters/find-after" }
        - { $ref: "#/components/parameters/find-before" }
        - { $ref: "#/components/parameters/limit" }
        - { $ref: "#/components/parameters/cursor" }
        - { name: file_name, in: query, description: A file name under which the content was added, schema: { type: string } }
        - { name: kind, in: query, description: The kind of the content, schema: { type: string, enum: [file, directory, symlink, other] } }
        - { name: min_size, in: query, description: The smallest size in bytes, schema: { type: integer, minimum: 0 } }
        - { name: max_size, in: query, description: The largest size in bytes, schema: { type: integer, minimum: 0 } }
        - { name: sort, in: query, description: The order. Pins without the sorted value are left out., schema: { type: string, enum: [cid, -cid, name, -name, created, -created, expires, -expires, size, -size, kind, -kind, file_name, -file_name] } }
        - { name: cids, in: query, description: "Up to 100 CIDs, separated by commas, in place of all other parameters", schema: { type: string } }
      responses:
        "200":
          description: One document for each pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" }, X-Next-Cursor: { $ref: "#/components/headers/NextCursor" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/FilePin" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /files/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    get:
      operationId: file
      tags: [pins]
      summary: Returns one pin with the size, kind and file name of its content
      responses:
        "200": { description: The pin, content: { application/json: { schema: { $ref: "#/components/schemas/FilePin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    put:
      operationId: setFileName
      tags: [pins]
      summary: Replaces the file names of a pin
      description: Needs the scope `write`.
      parameters:
        - { name: name, in: query, required: true, description: At most 255 bytes. Repeat it for up to 8 names. An empty name removes the file names., schema: { type: string }, example: report.pdf }
      responses:
        "200": { description: The pin, content: { application/json: { schema: { $ref: "#/components/schemas/FilePin" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/capacity:
    get:
      operationId: capacity
      tags: [health]
      summary: Returns the raw and the usable storage capacity
      parameters:
        - { name: replication, in: query, description: The number of replicas. The default is that of a new pin., schema: { type: integer, minimum: 1 } }
      responses:
        "200": { description: The capacity of the trusted peers that are online and not drained, content: { application/json: { schema: { $ref: "#/components/schemas/Capacity" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /space:
    get:
      operationId: space
      tags: [health]
      summary: Says what takes the space
      description: A token with the scope `own` gets only its own usage.
      responses:
        "200": { description: The parts, content: { application/json: { schema: { $ref: "#/components/schemas/SpaceUsage" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /removed:
    get:
      operationId: removedPins
      tags: [pins]
      summary: Lists the removed and expired pins that this peer remembers
      description: A token with the scope `own` gets its own removals.
      parameters:
        - { name: since, in: query, description: A positive duration. Only pins that were removed within that time are listed., schema: { type: string }, example: 1h }
        - { name: files, in: query, description: "Adds the size, kind and file name of each pin.", schema: { type: boolean } }
        - { name: content, in: query, description: Adds whether the content of each pin is still there., schema: { type: boolean } }
      responses:
        "200":
          description: One document for each pin, the most recent removal first
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/RemovedPin" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /removed/restore:
    post:
      operationId: restorePins
      tags: [pins]
      summary: Restores the pins of users, tokens and secrets that were removed recently
      description: Needs the scope `write` or `own`. If a pin cannot be restored, its document has an `error` and the request continues.
      parameters:
        - { name: since, in: query, required: true, description: A positive duration. Pins that were removed within that time are restored., schema: { type: string }, example: 1h }
        - { $ref: "#/components/parameters/if-present" }
      responses:
        "200":
          description: One document for each pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/RestoredPin" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /removed/{hash}/restore:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    post:
      operationId: restorePin
      tags: [pins]
      summary: Restores a removed pin with its options and claims
      description: >-
        Needs the scope `write` or `own`. An expiry time that has passed is removed. The status is 404 if the peer does not
        remember the CID.
      parameters:
        - { $ref: "#/components/parameters/if-present" }
      responses:
        "200": { description: The pin and the state of its content, content: { application/json: { schema: { $ref: "#/components/schemas/RestoredPin" } } } }
        "409": { $ref: "#/components/responses/OverQuota" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /removed/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    delete:
      operationId: forgetPin
      tags: [pins]
      summary: Makes all members forget a removed pin
      description: Needs the scope `admin`. The request fails if a member cannot be told.
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /content/{path}:
    parameters:
      - { name: path, in: path, required: true, description: "A CID, and optionally a path below it", schema: { type: string } }
      - { name: format, in: query, description: "Without it, the bytes of a file", schema: { type: string, enum: [stat, ls, tar, zip, car, tree, raw] } }
      - { name: filename, in: query, description: The name of the download and of the root of a tar or ZIP archive, schema: { type: string } }
      - { name: limit, in: query, description: "With `format=ls`, the maximum number of entries", schema: { type: integer, minimum: 1 } }
      - { name: offset, in: query, description: "With `format=ls`, the number of entries to skip", schema: { type: integer, minimum: 0 } }
      - { name: blocks, in: query, description: "With `format=car`, up to 100 comma-separated CIDs of the only blocks to send", schema: { type: string } }
      - { name: from, in: query, description: "With `format=tree`, the link numbers that lead to the first block to send, such as `3.0.17`", schema: { type: string, pattern: "^([0-9]{1,9}(\\.[0-9]{1,9})*)?$" } }
    get:
      operationId: readContent
      tags: [pins]
      summary: Lists or downloads stored content from the peers that have it
      description: A file can be read in ranges. A response that fails after its headers is aborted.
      responses:
        "200": { $ref: "#/components/responses/Content" }
        "204": { $ref: "#/components/responses/Nothing" }
        "206": { $ref: "#/components/responses/Content" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "410": { description: The content is on a denylist, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "416": { description: The range starts after the end of the file, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "500": { $ref: "#/components/responses/Failed" }
    head:
      operationId: headContent
      tags: [pins]
      summary: Returns only the headers of a download
      responses:
        "200": { $ref: "#/components/responses/Content" }
        "204": { $ref: "#/components/responses/Nothing" }
        "206": { $ref: "#/components/responses/Content" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "410": { description: The content is on a denylist, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "416": { description: The range starts after the end of the file, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "500": { $ref: "#/components/responses/Failed" }
  /ipfs/gc:
    post:
      operationId: repoGc
      tags: [health]
      summary: Collects garbage in the peers' daemons
      parameters:
        - { $ref: "#/components/parameters/local" }
        - { name: freed, in: query, description: Adds the bytes that each peer has freed., schema: { type: boolean } }
      responses:
        "200": { description: What was removed, content: { application/json: { schema: { $ref: "#/components/schemas/GlobalRepoGc" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health:
    get:
      operationId: health
      tags: [health]
      summary: Whether the peer answers; asks for no credentials
      security: [{}]
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
  /health/ready:
    get:
      operationId: ready
      tags: [health]
      summary: Whether the peer has caught up, can write and reaches its IPFS daemon; asks for no credentials
      security: [{}]
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "503": { description: The peer is not ready, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
  /health/assume-synced:
    post:
      operationId: assumeSynced
      tags: [health]
      summary: Makes a CRDT peer that has never received the pinset from another member treat its own pinset as complete
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/graph:
    get:
      operationId: graph
      tags: [health]
      summary: Who is connected to whom
      responses:
        "200": { description: The connections, content: { application/json: { schema: { $ref: "#/components/schemas/ConnectGraph" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/alerts:
    get:
      operationId: alerts
      tags: [health]
      summary: Metrics that ran out
      responses:
        "200":
          description: The alerts
          content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Alert" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/summary:
    get:
      operationId: summary
      tags: [health]
      summary: The health of the cluster, and key figures of the contacted peer
      parameters:
        - name: headlines
          in: query
          description: Whether to add the problems merged by their cause, for people to read
          schema: { type: string, enum: ["true", "false"] }
      responses:
        "200": { description: The figures, content: { application/json: { schema: { $ref: "#/components/schemas/Summary" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/audit:
    get:
      operationId: audit
      tags: [health]
      summary: List pins that have too few or too many replicas
      parameters:
        - name: all
          in: query
          description: Whether to list the pins too that have the copies they should have
          schema: { type: string, enum: ["true", "false"] }
      responses:
        "200":
          description: One document a pin
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/AuditRow" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/activity:
    get:
      operationId: activity
      tags: [health]
      summary: What the members' IPFS daemons are fetching, and what waits for them
      parameters:
        - name: peer
          in: query
          description: Name or id of one member
          schema: { type: string }
      responses:
        "200":
          description: One document a member
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/Activity" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        # no member of this name
        "500": { $ref: "#/components/responses/Failed" }
  /ipfs/orphans:
    get:
      operationId: orphans
      tags: [health]
      summary: Pins of the IPFS daemons that the pinset does not have there
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200": { $ref: "#/components/responses/Orphans" }
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: removeOrphans
      tags: [health]
      summary: Removes those that the cluster has left behind
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200": { $ref: "#/components/responses/Orphans" }
        "204": { $ref: "#/components/responses/Nothing" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /ipfs/orphans/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    delete:
      operationId: removeOrphan
      tags: [health]
      summary: Removes one that the cluster has left behind
      parameters:
        - { $ref: "#/components/parameters/local" }
      responses:
        "200": { $ref: "#/components/responses/Orphans" }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/{peer}/admit:
    parameters:
      - { $ref: "#/components/parameters/member" }
    post:
      operationId: admitPeer
      tags: [peers]
      summary: Lets the members accept a removed peer again
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/{peer}/drain:
    parameters:
      - { $ref: "#/components/parameters/member" }
    post:
      operationId: drain
      tags: [peers]
      summary: Lets the pins of a peer move to others, and gives it no new ones
      parameters:
        - { name: to, in: query, description: "Name or id of the peer that takes them; without it all peers can", schema: { type: string } }
      responses:
        "200": { description: How far it is, content: { application/json: { schema: { $ref: "#/components/schemas/Drain" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: undrain
      tags: [peers]
      summary: Lets a drained peer keep what it has and get new pins
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/drained:
    get:
      operationId: drained
      tags: [peers]
      summary: Drained peers, and how many pins they have left
      responses:
        "200": { description: The peers, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Drain" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/{peer}/maintenance:
    parameters:
      - { $ref: "#/components/parameters/member" }
    post:
      operationId: beginMaintenance
      tags: [peers]
      summary: Puts a peer into maintenance, so that no pin moves because of it
      responses:
        "200": { description: The new state, content: { application/json: { schema: { $ref: "#/components/schemas/Maintenance" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: endMaintenance
      tags: [peers]
      summary: Ends the maintenance of a peer
      responses:
        "200": { description: The new state, content: { application/json: { schema: { $ref: "#/components/schemas/Maintenance" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /names:
    get:
      operationId: publishedNames
      tags: [pins]
      summary: Lists the published names with their versions
      responses:
        "200": { description: The names, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/PublishedName" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /names/{name}:
    parameters:
      - { $ref: "#/components/parameters/folder-name" }
    get:
      operationId: publishedName
      tags: [pins]
      summary: Returns a published name with its versions
      responses:
        "200": { description: The name, content: { application/json: { schema: { $ref: "#/components/schemas/PublishedName" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: publish
      tags: [pins]
      summary: Adds a version to a name
      description: >-
        Needs the scope `write`, or a token for this name. An upload has the parameters of `/add` and one root. A pin name, an
        expiry and shards are refused. The version is pending until it has its minimum of replicas. Unlike
        `ipfs-cluster-ctl publish`, this route does not check for an empty build or an unusable `_redirects`.
      parameters:
        - { name: keep, in: query, description: "Versions to keep. By default as many as before, or 5", schema: { type: integer, minimum: 1, maximum: 100 } }
        - { name: cid, in: query, description: The CID or `/ipns/` path to publish in place of an upload, schema: { type: string } }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/user-allocations" }
      requestBody:
        required: false
        content:
          multipart/form-data:
            schema: { type: object, properties: { file: { type: string, format: binary } } }
      responses:
        "200": { description: The new version, content: { application/json: { schema: { $ref: "#/components/schemas/NameVersion" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: removeName
      tags: [pins]
      summary: Moves a folder or site to the trash, or releases one version that is not current
      description: >-
        Needs the scope `write`.
      parameters:
        - { name: version, in: query, description: "The number, the ID or the CID of a version", schema: { type: string } }
      responses:
        "200": { description: The versions as they were, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/NameVersion" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /names/{name}/rollback:
    parameters:
      - { $ref: "#/components/parameters/folder-name" }
    post:
      operationId: rollback
      tags: [pins]
      summary: Switches a name to an earlier version
      description: >-
        Needs the scope `write`, or a token for this name. The version is pending until its replicas are confirmed.
      parameters:
        - { name: version, in: query, description: "The number, the ID or the CID of a version", schema: { type: string } }
      responses:
        "200": { description: The version, content: { application/json: { schema: { $ref: "#/components/schemas/NameVersion" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /names/{name}/changes:
    parameters:
      - { $ref: "#/components/parameters/folder-name" }
    post:
      operationId: changeFolder
      tags: [pins]
      summary: Applies changes to a folder as one version, or changes nothing
      description: >-
        Needs the scope `write`, or a token for this name. The first change creates the folder. The body is a list of changes, or
        files if the request has `to` or `changes`. Files have the import parameters of `/add`.
      parameters:
        - { name: to, in: query, description: The target of all uploaded files, schema: { type: string } }
        - { name: changes, in: query, description: "In place of `to`, a JSON array of changes, of which at least one is a `put`", schema: { type: string } }
        - { $ref: "#/components/parameters/escaped-names" }
        - { name: expect, in: query, description: "The number, the ID or the CID that the latest version must have. With 0, the name must not exist.", schema: { type: string } }
        - { name: keep, in: query, description: "Versions to keep from now on. With 0, and at first, they are kept by age.", schema: { type: integer, minimum: 0, maximum: 100 } }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/user-allocations" }
      requestBody:
        required: true
        content:
          application/json:
            schema: { type: array, minItems: 1, maxItems: 100000, items: { $ref: "#/components/schemas/FolderChange" } }
          multipart/form-data:
            schema: { type: object, properties: { file: { type: string, format: binary } } }
      responses:
        "200": { description: The version that has the changes, content: { application/json: { schema: { $ref: "#/components/schemas/ChangedFolder" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /names/{name}/history:
    parameters:
      - { $ref: "#/components/parameters/folder-name" }
    get:
      operationId: pathVersions
      tags: [pins]
      summary: Lists the contents that a path has had, the latest first
      parameters:
        - { name: path, in: query, description: A path in the folder. By default its top., schema: { type: string } }
        - { name: at, in: query, description: "Only the content at this version number, age (`2d`), date or RFC 3339 time", schema: { type: string } }
      responses:
        "200": { description: "Up to 10,000 contents", content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/PathVersion" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: purgePath
      tags: [pins]
      summary: Removes a path from a folder and from all its versions
      description: >-
        Needs the scope `write`, and that all members are online.
      parameters:
        - { name: path, in: query, required: true, schema: { type: string } }
        - { name: recursive, in: query, description: Whether the path may be a directory with entries, schema: { type: boolean } }
      responses:
        "200": { description: The latest version, content: { application/json: { schema: { $ref: "#/components/schemas/ChangedFolder" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /names/{name}/removed:
    get:
      operationId: removedPaths
      tags: [pins]
      summary: Lists the paths that were removed from a folder and can be brought back, the latest first
      description: "`/trash` lists them with the IDs that restore them."
      parameters:
        - { $ref: "#/components/parameters/folder-name" }
      responses:
        "200":
          description: Up to 1,000 paths
          content:
            application/json:
              schema:
                type: array
                items:
                  allOf:
                    - { $ref: "#/components/schemas/PathVersion" }
                    - type: object
                      required: [path, removed_at]
                      properties:
                        path: { type: string, description: The percent-encoded path in the folder }
                        removed_at: { $ref: "#/components/schemas/Time" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /tree:
    get:
      operationId: listTree
      tags: [files]
      summary: Lists or searches what is below a path. A file lists itself.
      parameters:
        - { $ref: "#/components/parameters/tree-path" }
        - { $ref: "#/components/parameters/at" }
        - { name: recursive, in: query, description: Whether each directory is followed by what is in it, schema: { type: boolean } }
        - { name: pattern, in: query, description: "Only names that contain this text, or that match it if it has `*`, `?` or `[`. Case and Unicode form do not count.", schema: { type: string } }
        - { name: dates, in: query, description: Whether the items get `changed_at`. Folders always do., schema: { type: boolean } }
      responses:
        "200":
          description: One document for each item
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/TreeItem" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /tree/item:
    get:
      operationId: treeItem
      tags: [files]
      summary: Describes what is at a path
      parameters:
        - { $ref: "#/components/parameters/tree-path" }
        - { $ref: "#/components/parameters/at" }
      responses:
        "200": { description: The item, content: { application/json: { schema: { $ref: "#/components/schemas/TreeItem" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /tree/changes:
    post:
      operationId: changeTree
      tags: [files]
      summary: Applies changes. Those of one folder make one version, or change nothing.
      description: >-
        Needs the scope `write`. A token for a name can make the changes of `/names/{name}/changes`. The body is a list of changes of
        up to 32 MiB, or files if the request has `to` or `changes`. Files have the import parameters of `/add`. If a move between folders
        is interrupted, the file is in one place or in both.
      parameters:
        - { name: to, in: query, description: The target of all uploaded files, schema: { type: string } }
        - { name: changes, in: query, description: "In place of `to`, a JSON array of changes, of which at least one is a `put`", schema: { type: string } }
        - { $ref: "#/components/parameters/escaped-names" }
        - { name: expect, in: query, description: "The number, the ID or the CID that the latest version of the only changed folder must have. With 0, the folder must not exist.", schema: { type: string } }
        - { name: keep, in: query, description: "Versions that the target folders keep from now on. With 0, and at first, they are kept by age.", schema: { type: integer, minimum: 0, maximum: 100 } }
        - { name: force, in: query, description: "Whether a folder may get or lose a name that a host, an IPNS key or a token publishes", schema: { type: boolean } }
        - { $ref: "#/components/parameters/replication" }
        - { $ref: "#/components/parameters/replication-min" }
        - { $ref: "#/components/parameters/replication-max" }
        - { $ref: "#/components/parameters/user-allocations" }
      requestBody:
        required: true
        content:
          application/json:
            schema: { type: array, minItems: 1, maxItems: 100000, items: { $ref: "#/components/schemas/TreeChange" } }
          multipart/form-data:
            schema: { type: object, properties: { file: { type: string, format: binary } } }
      responses:
        "200": { description: What has changed, content: { application/json: { schema: { $ref: "#/components/schemas/ChangedTree" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "412": { $ref: "#/components/responses/PreconditionFailed" }
        "500": { $ref: "#/components/responses/Failed" }
  /tree/versions:
    get:
      operationId: fileVersions
      tags: [files]
      summary: Lists the versions of the file at a path, and of those that were removed there, the latest first
      parameters:
        - { $ref: "#/components/parameters/tree-path" }
      responses:
        "200": { description: The versions, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/PathVersion" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: dropOlderVersions
      tags: [files]
      summary: Deletes all versions of a folder but the latest. Its trash and its links stay.
      description: Needs the scope `write`.
      parameters:
        - { name: folder, in: query, required: true, description: The name of the folder, schema: { type: string, minLength: 1 } }
      responses:
        "200": { description: What was deleted, content: { application/json: { schema: { $ref: "#/components/schemas/Deletion" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /trash:
    get:
      operationId: listTrash
      tags: [files]
      summary: Lists what was removed at or below a path, the latest first
      description: Without a path, it also lists pins. A token with the scope `own` has a trash of its own, which nobody else sees.
      parameters:
        - { $ref: "#/components/parameters/tree-path" }
      responses:
        "200":
          description: One document for each item
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/TrashItem" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /trash/restore:
    post:
      operationId: restoreFromTrash
      tags: [files]
      summary: Restores items, under a free name if theirs is taken
      description: Needs the scope `write` or `own`. An item that fails has an `error`, and stops no other.
      requestBody:
        required: true
        content: { application/json: { schema: { type: array, maxItems: 100000, description: IDs from `GET /trash`, items: { type: string } } } }
      responses:
        "200": { description: "A result for each ID, in order", content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/RestoredItem" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /trash/delete:
    post:
      operationId: deleteFromTrash
      tags: [files]
      summary: Deletes items for good
      description: Needs the scope `write` or `own`. The items that fail are named in `errors`.
      requestBody:
        required: true
        content: { application/json: { schema: { type: array, maxItems: 100000, description: IDs from `GET /trash`, items: { type: string } } } }
      responses:
        "200": { description: What was deleted, content: { application/json: { schema: { $ref: "#/components/schemas/Deletion" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /folders:
    get:
      operationId: listFolders
      tags: [files]
      summary: Lists the folders
      responses:
        "200":
          description: One document for each folder
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/TreeItem" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /folders/{path}:
    parameters:
      - name: path
        in: path
        required: true
        description: >-
          The name of a folder and a path in it. Each name is taken literally after percent-decoding. A final slash stands for a directory.
        schema: { type: string }
      - { name: If-Match, in: header, description: "`*`, or CIDs in double quotes, of which the path must have one", schema: { type: string } }
      - { name: If-None-Match, in: header, description: "In a read, the CIDs that the client has. In a write, `*` requires that the path does not exist.", schema: { type: string } }
    get:
      operationId: readFile
      tags: [files]
      summary: Sends a file as `/content` does, or lists a directory
      parameters:
        - { $ref: "#/components/parameters/at" }
      responses:
        "200": { $ref: "#/components/responses/FolderContent" }
        "204": { $ref: "#/components/responses/Nothing" }
        "206": { $ref: "#/components/responses/FolderContent" }
        "304": { $ref: "#/components/responses/NotModified" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "410": { description: The content is on a denylist, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "412": { $ref: "#/components/responses/PreconditionFailed" }
        "416": { description: The range starts after the end of the file, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "500": { $ref: "#/components/responses/Failed" }
    head:
      operationId: headFile
      tags: [files]
      summary: Returns only the headers of a file or a listing
      parameters:
        - { $ref: "#/components/parameters/at" }
      responses:
        "200": { $ref: "#/components/responses/FolderContent" }
        "204": { $ref: "#/components/responses/Nothing" }
        "206": { $ref: "#/components/responses/FolderContent" }
        "304": { $ref: "#/components/responses/NotModified" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "410": { description: The content is on a denylist, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "412": { $ref: "#/components/responses/PreconditionFailed" }
        "416": { description: The range starts after the end of the file, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "500": { $ref: "#/components/responses/Failed" }
    put:
      operationId: putFile
      tags: [files]
      summary: Stores the body as a file, or creates a directory if the path ends with a slash
      description: >-
        Needs the scope `write`, or a token for this folder's name. Missing folders and directories are created. A directory at the path
        of a file is an error.
      requestBody:
        required: false
        content: { application/octet-stream: { schema: { type: string, format: binary } } }
      responses:
        "200": { description: The path has existed before, headers: { ETag: { $ref: "#/components/headers/ETag" } }, content: { application/json: { schema: { $ref: "#/components/schemas/StoredPath" } } } }
        "201": { description: The path is new, headers: { ETag: { $ref: "#/components/headers/ETag" } }, content: { application/json: { schema: { $ref: "#/components/schemas/StoredPath" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "412": { $ref: "#/components/responses/PreconditionFailed" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: deleteFile
      tags: [files]
      summary: Moves a file, a directory or a folder to the trash
      description: Needs the scope `write`. A token for this folder's name can remove what is in the folder.
      parameters:
        - { name: recursive, in: query, description: Required for a directory or a folder, schema: { type: boolean } }
      responses:
        "200": { description: What has changed, content: { application/json: { schema: { $ref: "#/components/schemas/ChangedTree" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "412": { $ref: "#/components/responses/PreconditionFailed" }
        "500": { $ref: "#/components/responses/Failed" }
  /tokens:
    get:
      operationId: tokens
      tags: [tokens]
      summary: All scoped tokens, without their secrets
      responses:
        "200": { description: The tokens, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/ScopedToken" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: createToken
      tags: [tokens]
      summary: Creates a scoped token, or a link that shares one file or directory
      parameters:
        - { name: name, in: query, description: Required without `share`, schema: { type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$" } }
        - { name: scope, in: query, description: Required without `publish` and `share`, schema: { type: string, enum: [own, read, add, write, admin] } }
        - { name: quota, in: query, description: "With the scope `own`, the most that the name may store, such as 5GB, or `none`. Without it, the name keeps its quota.", schema: { type: string } }
        - { name: publish, in: query, description: "In place of a scope, up to 8 comma-separated names that the token may publish", schema: { type: string } }
        - { name: expire-in, in: query, description: "A lifetime such as 12h or 30d. Without it a token does not expire, and a link lasts a week.", schema: { type: string } }
        - { name: share, in: query, description: "In place of a scope, a pinned CID and optionally a percent-encoded path below it", schema: { type: string } }
        - { name: filename, in: query, description: "With `share`, the name at the end of the link", schema: { type: string } }
        - { name: address, in: query, description: "With `share`, the URL with which the link starts", schema: { type: string } }
        - { name: reached-at, in: query, description: "With `share`, the URL at which the client reaches this API. It is used if the peer has no public domain.", schema: { type: string } }
        - { name: published, in: query, description: "With `share`, the published name of which the CID is a version. The link ends with that name.", schema: { type: string } }
        - { name: latest, in: query, description: "With `share`, show the path in the current version of the name, whichever that is", schema: { type: boolean } }
      responses:
        "200":
          description: The token. Its secret is not shown again.
          content:
            application/json:
              schema:
                allOf:
                  - { $ref: "#/components/schemas/ScopedToken" }
                  - type: object
                    required: [token]
                    properties:
                      token: { type: string, description: The secret }
                      link: { type: string, description: "The URL, if the request has `share`" }
                      warning: { type: string }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /tokens/{token}:
    delete:
      operationId: revokeToken
      tags: [tokens]
      summary: Revokes a scoped token
      parameters:
        - { name: token, in: path, required: true, description: "Its name, id or secret", schema: { type: string } }
      responses:
        "200":
          description: The revoked tokens, and a warning if other peers have not stored the revocation
          content:
            application/json:
              schema:
                type: object
                required: [revoked]
                properties:
                  revoked: { type: array, items: { $ref: "#/components/schemas/ScopedToken" } }
                  warning: { type: string }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /tokens/{token}/quota:
    put:
      operationId: setQuota
      tags: [tokens]
      summary: Sets or lifts the quota of a token with the scope `own`
      description: Needs the scope `admin`.
      parameters:
        - { name: token, in: path, required: true, description: Its name, schema: { type: string } }
        - { name: quota, in: query, required: true, description: "A size such as 5GB, or `none`", schema: { type: string }, example: 5GB }
      responses:
        "200": { description: The usage with the new quota, content: { application/json: { schema: { $ref: "#/components/schemas/GuestUsage" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /tokens/{token}/sign-in:
    post:
      operationId: createSignIn
      tags: [tokens]
      summary: Creates a link to the web UI that gives one device the access of a token
      description: Needs the scope `admin`. The link works once, within 24 hours.
      parameters:
        - { name: token, in: path, required: true, description: Its name, schema: { type: string } }
        - { name: reached-at, in: query, description: "The URL at which the client reaches this API. Required unless the peer has a port for other machines.", schema: { type: string } }
      responses:
        "200":
          description: The link, and the token that stands for it
          content:
            application/json:
              schema:
                allOf:
                  - { $ref: "#/components/schemas/ScopedToken" }
                  - type: object
                    required: [link, token, qr_code]
                    properties:
                      link: { type: string }
                      token: { type: string, description: "The secret, which only `POST /sign-in` accepts" }
                      qr_code: { type: array, items: { type: string }, description: "The rows of the link's QR code, with `1` for each dark module" }
                      warning: { type: string }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /sign-in:
    post:
      operationId: signIn
      tags: [tokens]
      summary: Exchanges the secret of a sign-in link, sent as a bearer token, for a token
      description: The new token has the name, the access and the expiry of the one for which the link was made.
      security: [{}]
      responses:
        "200":
          description: The token. Its secret is not shown again.
          content:
            application/json:
              schema:
                allOf:
                  - { $ref: "#/components/schemas/ScopedToken" }
                  - type: object
                    required: [token]
                    properties:
                      token: { type: string, description: The secret }
                      warning: { type: string }
        "400": { $ref: "#/components/responses/Refused" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/maintenance:
    get:
      operationId: maintenance
      tags: [peers]
      summary: The peers that are in maintenance
      responses:
        "200": { description: The peers, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Maintenance" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/{peer}/safe-to-stop:
    parameters:
      - { $ref: "#/components/parameters/member" }
    get:
      operationId: safeToStop
      tags: [peers]
      summary: The pins that would fall below their minimum if a peer stopped now
      parameters:
        - name: allow-shortfall
          in: query
          description: Whether to leave out the pins that keep at least one replica and lack only one to their minimum
          schema: { type: string, enum: ["true", "false"] }
        - name: last-replicas
          in: query
          description: >-
            Whether to list only the pins that may be lost if the peer is removed. The other peers read their replicas for that, unless a
            drain has finished. Fails for a running peer in CRDT mode, which cannot be removed.
          schema: { type: string, enum: ["true", "false"] }
      responses:
        "200":
          description: >-
            One document for each pin, and for each published IPNS key that only the peer has, whose CID is its IPNS name. It is not safe to
            stop the peer.
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/PinAtRisk" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /ipfs/mfs/restore:
    post:
      operationId: restoreMfs
      tags: [pins]
      summary: Copies the replicated MFS of a peer into the daemon of the contacted peer
      parameters:
        - name: peer
          in: query
          required: true
          description: The name of the peer, the ID of its IPFS daemon, or the CID of a replicated MFS root.
          schema: { type: string, minLength: 1 }
      responses:
        "200":
          description: The pin of the MFS root that was copied.
          content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /restore:
    post:
      operationId: restoreArchived
      tags: [pins]
      summary: Stores the content of an archived pin, and adds its claims that the pinset lacks
      parameters:
        - name: lost
          in: query
          description: The archive lacks some of the content, which was stored once. Until it is found, it counts as lost.
          schema: { type: boolean }
      requestBody:
        required: true
        content:
          multipart/form-data:
            schema:
              type: object
              required: [pin]
              properties:
                pin: { type: string, format: binary, description: "The first file: the pin in JSON, as in a backup." }
                content: { type: string, format: binary, description: "The second file: a CAR file with the pin as its root." }
      responses:
        "200":
          description: The pin as it is in the pinset now.
          content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /archive:
    get:
      operationId: archiveState
      tags: [pins]
      summary: What the cluster knows about its archives, and the names of what an archive cannot restore
      responses:
        "200": { description: The state, content: { application/json: { schema: { $ref: "#/components/schemas/ArchiveState" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /archive/runs/{run}:
    put:
      operationId: recordArchiveRun
      tags: [pins]
      summary: Records that the cluster makes a run of an archive, or has restored all of it
      parameters:
        - { name: run, in: path, required: true, schema: { type: string, pattern: "^[0-9][0-9A-Za-z.-]{0,63}$" } }
        - { name: good, in: query, description: The run has just been saved and has left nothing out, schema: { type: boolean } }
      responses:
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /backup:
    get:
      operationId: backup
      tags: [pins]
      summary: The pinset at one point in time, for `state import`
      responses:
        "200":
          description: A header, one document for each pin, and a trailer. Without the trailer the backup is incomplete.
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content:
            application/json:
              schema:
                anyOf:
                  - { $ref: "#/components/schemas/BackupHeader" }
                  - { $ref: "#/components/schemas/Pin" }
                  - { $ref: "#/components/schemas/BackupTrailer" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /moves:
    get:
      operationId: moves
      tags: [pins]
      summary: The progress of pin moves and of a rebalance
      responses:
        "200": { description: The members that have had moves, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/MoveProgress" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: cancelMoves
      tags: [pins]
      summary: Cancels all pin moves and a rebalance
      responses:
        "200": { description: The members on which moves were cancelled, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/MoveProgress" } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /moves/{hash}:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    delete:
      operationId: cancelMove
      tags: [pins]
      summary: Cancels the move of one pin
      responses:
        "200": { description: The member on which the move was cancelled, content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/MoveProgress" } } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /peers/rebalance:
    post:
      operationId: rebalance
      tags: [peers]
      summary: Moves copies from full peers to empty ones
      parameters:
        - name: dry-run
          in: query
          description: Whether to list the moves without making them
          schema: { type: string, enum: ["true", "false"] }
        - { name: max-bytes, in: query, description: Most bytes that move, schema: { type: integer, minimum: 0 } }
      responses:
        "200":
          description: One document a move
          headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/PinMove" } } }
        "204": { $ref: "#/components/responses/Nothing" }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{hash}/move:
    parameters:
      - { $ref: "#/components/parameters/hash" }
    post:
      operationId: movePin
      tags: [pins]
      summary: Lets a copy of a pin change its peer
      parameters:
        - { name: to, in: query, required: true, description: Name or id of the peer that receives the replica, schema: { type: string } }
        - { name: from, in: query, description: "Name or id of the peer that releases its replica; required if there are several", schema: { type: string } }
      responses:
        "200": { description: The move, content: { application/json: { schema: { $ref: "#/components/schemas/PinMove" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /events:
    get:
      operationId: events
      tags: [health]
      summary: What happens in the cluster, as it happens
      description: >-
        The response stays open. With `Accept: text/event-stream` the same documents are sent as server-sent events.
        `EventSource` resumes with the header `Last-Event-ID`, which takes precedence over `after`. The first document is
        `alive` or `missed`, and `alive` is repeated after 15 s without events. Resume from their id. Pin states are those
        of the contacted peer.
      parameters:
        - { name: after, in: query, description: Id of the event to resume after; by default only new events are sent, schema: { type: string }, example: "1" }
        - { name: type, in: query, description: "Types of events, separated by commas; `alive`, `started` and `missed` always come", schema: { type: string }, example: "pinned,unpinned" }
        - { name: cid, in: query, description: "CIDs, separated by commas", schema: { type: string }, example: bafkqabdsnuqgc }
        - { name: peer, in: query, description: "Peers, separated by commas: events about them, and about pins that are or were for them", schema: { type: string }, example: 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
      responses:
        "200":
          description: One document an event
          x-newline-separated: true
          content: { application/json: { schema: { $ref: "#/components/schemas/Event" } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "410": { description: "Events after that id are not kept any more: the state has to be read anew", content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
        "500": { $ref: "#/components/responses/Failed" }
  /about:
    get:
      operationId: about
      tags: [peers]
      summary: Whether the contacted peer takes writes, and where its own node serves files
      responses:
        "200": { description: The peer, content: { application/json: { schema: { $ref: "#/components/schemas/About" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/bandwidth:
    get:
      operationId: bandwidth
      tags: [health]
      summary: Traffic by protocol
      responses:
        "200":
          description: Figures by protocol
          content: { application/json: { schema: { type: object, additionalProperties: { $ref: "#/components/schemas/Bandwidth" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /health/raft:
    get:
      operationId: raftHealth
      tags: [health]
      summary: How the replicated log stands, in raft mode
      responses:
        "200": { description: The log, content: { application/json: { schema: { $ref: "#/components/schemas/RaftHealth" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /monitor/metrics:
    get:
      operationId: metricNames
      tags: [health]
      summary: Names of metrics
      responses:
        "200": { description: The names, content: { application/json: { schema: { type: array, items: { type: string } } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /monitor/metrics/{name}:
    parameters:
      - { name: name, in: path, required: true, schema: { type: string, minLength: 1 }, example: ping }
    get:
      operationId: metrics
      tags: [health]
      summary: The last metric of each peer
      responses:
        "200":
          description: The metrics
          content: { application/json: { schema: { type: array, items: { $ref: "#/components/schemas/Metric" } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /token:
    post:
      operationId: token
      tags: [peers]
      summary: A token for the authenticated user
      responses:
        "200": { description: The token, content: { application/json: { schema: { $ref: "#/components/schemas/Token" } } } }
        # also where no credentials are configured
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
  /openapi.json:
    get:
      operationId: openapi
      tags: [peers]
      summary: This document
      responses:
        "200": { description: The document, content: { application/json: { schema: { type: object } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
components:
  securitySchemes:
    basic: { type: http, scheme: basic }
    bearer: { type: http, scheme: bearer, bearerFormat: JWT }
  headers:
    StreamError:
      description: A trailer. What failed after the head was sent; empty if nothing did
      schema: { type: string }
    ETag:
      description: The CID of the file or directory, in double quotes
      schema: { type: string }
    NextCursor:
      description: The cursor of the next page; absent on the last one
      schema: { type: string }
  parameters:
    everyone:
      name: everyone
      in: query
      description: Ends the claims of tokens with the scope `own` too. Needs the scope `write`.
      schema: { type: boolean }
    spareGuests:
      name: spare-guests
      in: query
      description: Asks for the default, which a peer of release 0.4.0 applies only with this parameter.
      schema: { type: boolean }
    folder-name: { name: name, in: path, required: true, description: The name of a folder or site, schema: { type: string, minLength: 1 }, example: papers }
    tree-path: { name: path, in: query, description: "A path that starts with the name of a folder, and may have any bytes. By default the top.", schema: { type: string } }
    at: { name: at, in: query, description: "The moment to read: a version number, an age (`2d`), a date or a time. Without a zone it is in UTC.", schema: { type: string } }
    escaped-names:
      name: escaped-names
      in: query
      description: >-
        Whether the file names in the form are escaped like the values of a query, as for `/add`. By default they are literal, except
        that `%22`, `%0A` and `%0D` stand for a double quote and the line breaks, as curl and browsers write them.
      schema: { type: boolean }
    hash: { name: hash, in: path, required: true, description: A CID, schema: { type: string, minLength: 1 }, example: bafkqabdsnuqgc }
    peer: { name: peer, in: path, required: true, description: A peer id, schema: { type: string, minLength: 1 }, example: 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
    member: { name: peer, in: path, required: true, description: Name or id of a member, schema: { type: string, minLength: 1 }, example: 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
    local: { name: local, in: query, description: "`true`: this peer alone", schema: { type: string }, example: "true" }
    name: { name: name, in: query, description: Free text, schema: { type: string } }
    mode: { name: mode, in: query, description: "`direct`: the root alone; anything else is recursive", schema: { type: string }, example: recursive }
    replication: { name: replication, in: query, description: Sets both factors, schema: { type: integer }, example: -1 }
    replication-min: { name: replication-min, in: query, description: "Fewest copies; -1 everywhere, 0 the default", schema: { type: integer }, example: -1 }
    replication-max: { name: replication-max, in: query, description: "Most copies; -1 everywhere, 0 the default", schema: { type: integer }, example: -1 }
    shard-size: { name: shard-size, in: query, description: Bytes of a shard, schema: { type: integer, minimum: 0 } }
    user-allocations: { name: user-allocations, in: query, description: "IDs or names of online peers to prefer, separated by commas. An ambiguous name is refused; other words are ignored", schema: { type: string } }
    expire-at: { name: expire-at, in: query, description: "When it expires, RFC 3339", schema: { type: string, format: date-time }, example: "2999-01-01T00:00:00Z" }
    expire-in: { name: expire-in, in: query, description: "When it expires, from now: `72h3m`; a second at least", schema: { type: string }, example: 72h }
    pin-update: { name: pin-update, in: query, description: The CID whose pin this one begins as, schema: { type: string } }
    origins: { name: origins, in: query, description: "Addresses of peers that hold it, separated by commas", schema: { type: string }, example: /ip4/127.0.0.1/tcp/4001/p2p/12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
    meta:
      name: meta
      in: query
      description: >-
        Metadata, as parameters whose names begin with `meta-`. Keys that start with `pinned-for:` record claims. A pin
        request or an upload ignores them, or is refused with status 403 if its token has the scope `add`.
      style: form
      explode: true
      schema: { type: object, additionalProperties: { type: string } }
      example: { meta-key: value }
    find-name: { name: name, in: query, description: "The name, or a part of it: see `match`", schema: { type: string } }
    find-text: { name: text, in: query, description: "A part of the name, the file name or the metadata, whatever the case, or the beginning of the CID", schema: { type: string } }
    find-match: { name: match, in: query, description: How names are compared, schema: { type: string, enum: [exact, iexact, partial, ipartial, prefix, iprefix] } }
    find-meta:
      name: meta
      in: query
      description: "Pairs that the metadata has, as parameters whose names begin with `meta-`"
      style: form
      explode: true
      schema: { type: object, additionalProperties: { type: string } }
      example: { meta-key: value }
    find-peer: { name: peer, in: query, description: "Id of a peer that the pin is allocated to; pins for all peers are allocated to none", schema: { type: string }, example: 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
    differ: { name: differ, in: query, description: "Id of a peer: the pins with another status there than on the contacted peer, with the rows of both; no other parameter counts then", schema: { type: string }, example: 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt }
    find-everywhere: { name: everywhere, in: query, description: "`true`: pins for all peers", schema: { type: string, enum: ["true", "false"] } }
    find-after: { name: after, in: query, description: "Pins written then or later, RFC 3339", schema: { type: string, format: date-time }, example: "2025-01-01T00:00:00Z" }
    find-before: { name: before, in: query, description: "Pins written earlier, RFC 3339", schema: { type: string, format: date-time }, example: "2999-01-01T00:00:00Z" }
    sort: { name: sort, in: query, description: "The order; behind a - the greatest comes first. `name` and `expires` list the pins that have one", schema: { type: string, enum: [cid, name, created, expires, -cid, -name, -created, -expires] } }
    limit: { name: limit, in: query, description: Pins of a page, schema: { type: integer, minimum: 1, maximum: 10000 } }
    cursor: { name: cursor, in: query, description: "What the header `X-Next-Cursor` of the page before has; of the same query", schema: { type: string } }
    if-present: { name: if-present, in: query, description: "Refuses a pin whose content is missing, which is otherwise restored. A token with the scope `own` always gets that refusal.", schema: { type: boolean } }
  responses:
    OverQuota: { description: The content does not fit into the token's quota, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    Nothing: { description: Done; there is nothing to say }
    Refused: { description: The request cannot be read, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    Unauthorized: { description: Credentials are missing or wrong, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    Forbidden: { description: "The scope of the token, the origin, the host or the local user is not allowed", content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    NotFound: { description: There is no such thing, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    NotModified: { description: "`If-None-Match` names the current content" }
    PreconditionFailed: { description: "The path does not have the required content, so nothing was changed", content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
    FolderContent:
      description: The bytes of a file, or one item of a directory on each line
      headers: { ETag: { $ref: "#/components/headers/ETag" }, X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
      x-newline-separated: true
      content:
        application/json: { schema: { $ref: "#/components/schemas/TreeItem" } }
        application/octet-stream: { schema: { type: string, format: binary } }
    Content:
      description: The bytes of a file, an archive or a block; or one entry a line
      x-newline-separated: true
      content:
        application/json: { schema: { $ref: "#/components/schemas/ContentEntry" } }
        application/octet-stream: { schema: { type: string, format: binary } }
        application/x-tar: { schema: { type: string, format: binary } }
        application/zip: { schema: { type: string, format: binary } }
        application/vnd.ipld.car: { schema: { type: string, format: binary } }
    Orphans:
      description: One document a pin, or a peer that could not be asked
      headers: { X-Stream-Error: { $ref: "#/components/headers/StreamError" } }
      x-newline-separated: true
      content: { application/json: { schema: { $ref: "#/components/schemas/Orphan" } } }
    Failed: { description: The cluster could not do it, content: { application/json: { schema: { $ref: "#/components/schemas/Error" } } } }
  schemas:
    ContentEntry:
      type: object
      required: [name, segment, cid, kind, size]
      properties:
        name: { type: string }
        segment: { type: string, description: "The exact bytes of the name, percent-encoded" }
        cid: { type: string }
        kind: { type: string, enum: [file, directory, symlink, other, unknown] }
        size: { type: integer, description: "The bytes of a file, or of all blocks of a directory" }
        target: { type: string, description: "The target of a symbolic link, percent-encoded" }
        mode: { type: integer }
        mtime: { type: integer, description: Unix seconds }
    Boolean: { type: string, enum: ["1", t, T, "TRUE", "true", "True", "0", f, F, "FALSE", "false", "False"] }
    Cid: { type: string, minLength: 2 }
    PeerId: { type: string, minLength: 2 }
    Multiaddr: { type: string, pattern: "^/" }
    Time: { type: string, format: date-time }
    Error:
      type: object
      additionalProperties: false
      required: [code, message]
      properties: { code: { type: integer }, message: { type: string } }
    Version:
      type: object
      additionalProperties: false
      required: [version]
      properties: { version: { type: string } }
    Token:
      type: object
      additionalProperties: false
      required: [token]
      properties: { token: { type: string } }
    AddPeer:
      type: object
      required: [peer_id]
      properties: { peer_id: { $ref: "#/components/schemas/PeerId" } }
    Id:
      type: object
      additionalProperties: false
      required: [id, addresses, cluster_peers, cluster_peers_addresses, version, commit, rpc_protocol_version, error, ipfs, peername]
      properties:
        id: { type: string, description: Empty if the peer did not answer }
        addresses: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
        cluster_peers: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        cluster_peers_addresses: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
        version: { type: string }
        commit: { type: string }
        rpc_protocol_version: { type: string }
        error: { type: string }
        ipfs:
          type: object
          additionalProperties: false
          required: [id, addresses, error]
          properties:
            id: { type: string }
            addresses: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
            error: { type: string }
        peername: { type: string }
    Pin:
      type: object
      additionalProperties: false
      required: [replication_factor_min, replication_factor_max, name, mode, shard_size, user_allocations, expire_at, metadata, pin_update, origins, cid, type, allocations, max_depth, reference, timestamp]
      properties:
        file_names:
          type: array
          description: Only in a backup, and only if the pin has file names. The oldest is first.
          items: { type: string }
        kept_for:
          type: array
          description: Only in the response to a removal, and only if the pin stays. It has the claims that are left.
          items: { $ref: "#/components/schemas/Claim" }
        overruled:
          type: array
          description: Only in the response to a pin or an edit, and only if another claim outweighs one of its options
          items:
            type: object
            additionalProperties: false
            required: [option, party, message]
            properties:
              option: { type: string, enum: [expire_at, replication_factor, mode] }
              party: { type: string }
              message: { type: string }
        replication_factor_min: { type: integer }
        replication_factor_max: { type: integer }
        name: { type: string }
        mode: { type: string, enum: [recursive, direct] }
        shard_size: { type: integer, minimum: 0 }
        user_allocations: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        expire_at: { $ref: "#/components/schemas/Time" }
        metadata: { type: object, nullable: true, additionalProperties: { type: string } }
        pin_update: { type: string, nullable: true }
        origins: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
        cid: { $ref: "#/components/schemas/Cid" }
        type: { type: string, enum: [pin, meta-pin, clusterdag-pin, shard-pin, bad-type, all] }
        allocations: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        max_depth: { type: integer }
        reference: { type: string, nullable: true }
        timestamp: { $ref: "#/components/schemas/Time" }
    Claim:
      type: object
      additionalProperties: false
      required: [party, kind, description, name, replication_factor_min, replication_factor_max, expire_at, metadata]
      properties:
        party: { type: string, description: "The party that needs the pin, such as `user` or `token/ci`" }
        kind: { type: string, enum: [users, token, secret, upper_cluster, mfs, mfs_link, successor, upload, name, other] }
        description: { type: string, description: The party in words }
        name: { type: string }
        replication_factor_min: { type: integer, description: 0 if the party has no preference }
        replication_factor_max: { type: integer, description: 0 if the party has no preference }
        expire_at: { $ref: "#/components/schemas/Time" }
        metadata: { type: object, nullable: true, additionalProperties: { type: string } }
    RemovedPin:
      type: object
      additionalProperties: false
      required: [pin, removed_at]
      properties:
        pin: { $ref: "#/components/schemas/Pin" }
        removed_at: { $ref: "#/components/schemas/Time" }
        file: { $ref: "#/components/schemas/FileInfo" }
        content: { $ref: "#/components/schemas/ContentState" }
    ContentState:
      type: string
      enum: [present, missing, unknown]
      description: >-
        `present` if an IPFS daemon of the cluster has all blocks. `missing` if none has; a restored pin then stays incomplete
        unless another IPFS node provides the content. `unknown` if some daemons could not be checked.
    RestoredPin:
      type: object
      additionalProperties: false
      required: [pin, content, was_expired]
      properties:
        pin: { $ref: "#/components/schemas/Pin" }
        content: { $ref: "#/components/schemas/ContentState" }
        was_expired: { type: boolean, description: Whether an expiry time had passed and was removed }
        error: { type: string, description: Why the pin was not restored. Absent if it was. }
    Status:
      type: string
      description: One status, or several separated by commas where a number has no name of its own
      minLength: 1
    GlobalPinInfo:
      type: object
      additionalProperties: false
      required: [cid, name, allocations, origins, created, metadata, peer_map]
      properties:
        cid: { type: string, nullable: true }
        name: { type: string }
        allocations: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        origins: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
        created: { $ref: "#/components/schemas/Time" }
        metadata: { type: object, nullable: true, additionalProperties: { type: string } }
        peer_map: { type: object, nullable: true, additionalProperties: { $ref: "#/components/schemas/PinInfo" } }
        failures: { $ref: "#/components/schemas/Failures" }
    Failures:
      type: object
      description: The cause of the failure on each peer, by the peer's ID
      additionalProperties:
        type: object
        additionalProperties: false
        required: [code, error]
        properties:
          code: { $ref: "#/components/schemas/FailureCode" }
          error: { type: string, description: "The error without CIDs, peer IDs and retry counters" }
    FailureCode:
      type: string
      description: >-
        `peer_unreachable`, `peer_silent`, `daemon_unreachable`, `daemon_slow`, `disk_failed`, `no_source`, `no_space`, `queue_full`,
        `damaged`, `lost` or `refused`. A later version may add codes
    PinInfo:
      type: object
      additionalProperties: false
      required: [peername, status, timestamp, error, attempt_count, priority_pin]
      properties:
        peername: { type: string }
        ipfs_peer_id: { type: string }
        ipfs_peer_addresses: { type: array, items: { $ref: "#/components/schemas/Multiaddr" } }
        status: { $ref: "#/components/schemas/Status" }
        timestamp: { $ref: "#/components/schemas/Time" }
        error: { type: string }
        attempt_count: { type: integer, minimum: 0 }
        priority_pin: { type: boolean }
        retained: { $ref: "#/components/schemas/Retention" }
    AddedOutput:
      type: object
      additionalProperties: false
      required: [name, cid]
      properties:
        name: { type: string }
        cid: { type: string, nullable: true }
        bytes: { type: integer, minimum: 1 }
        size: { type: integer, minimum: 1 }
        allocations: { type: array, items: { $ref: "#/components/schemas/PeerId" } }
        warning: { type: string, description: Says that a CAR file lacks blocks or that only one machine has the upload. }
        error: { type: string, description: Why the upload has failed. Only the last line can have it. }
    GlobalRepoGc:
      type: object
      additionalProperties: false
      required: [peer_map]
      properties:
        peer_map:
          type: object
          additionalProperties:
            type: object
            additionalProperties: false
            required: [peer, peername]
            properties:
              peer: { $ref: "#/components/schemas/PeerId" }
              peername: { type: string }
              keys:
                type: array
                nullable: true
                items:
                  type: object
                  additionalProperties: false
                  properties: { key: { type: string, nullable: true }, error: { type: string } }
              error: { type: string }
        freed:
          type: object
          description: "With `freed`, the bytes by which each repository has shrunk, by peer ID."
          additionalProperties: { type: integer, minimum: 0 }
        kept:
          type: object
          description: What the peers have kept of pins that their daemons do not have completely, by peer ID.
          additionalProperties:
            type: object
            additionalProperties: false
            required: [pins, blocks, bytes]
            properties: { pins: { type: integer }, blocks: { type: integer }, bytes: { type: integer } }
    ConnectGraph:
      type: object
      additionalProperties: false
      required: [cluster_id, id_to_peername, ipfs_links, cluster_links, cluster_trust_links, cluster_to_ipfs]
      properties:
        cluster_id: { $ref: "#/components/schemas/PeerId" }
        id_to_peername: { type: object, additionalProperties: { type: string } }
        ipfs_links: { type: object, additionalProperties: { type: array, items: { $ref: "#/components/schemas/PeerId" } } }
        cluster_links: { type: object, additionalProperties: { type: array, items: { $ref: "#/components/schemas/PeerId" } } }
        cluster_trust_links: { type: object, additionalProperties: { type: boolean } }
        cluster_to_ipfs: { type: object, additionalProperties: { $ref: "#/components/schemas/PeerId" } }
    RaftHealth:
      type: object
      additionalProperties: false
      required: [peer, state, leader, term, last_index, applied_index, members]
      properties:
        peer: { $ref: "#/components/schemas/PeerId" }
        state: { type: string, enum: [leader, follower, candidate, learner] }
        leader: { type: string, description: empty while there is none }
        term: { type: integer, minimum: 0 }
        last_index: { type: integer, minimum: 0 }
        applied_index: { type: integer, minimum: 0 }
        members: { type: array, items: { $ref: "#/components/schemas/RaftMember" } }
    RaftMember:
      type: object
      additionalProperties: false
      required: [peer, peername, voter, lag]
      properties:
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        voter: { type: boolean, description: false while it is catching up }
        lag: { type: integer, minimum: 0, nullable: true, description: entries that it has not confirmed }
    Metric:
      type: object
      additionalProperties: false
      required: [name, peer, value, expire, valid, weight, partitionable, received_at]
      properties:
        name: { type: string }
        peer: { type: string }
        value: { type: string }
        expire: { type: integer, description: Nanoseconds since 1970 }
        valid: { type: boolean }
        weight: { type: integer }
        partitionable: { type: boolean }
        received_at: { type: integer, description: Nanoseconds since 1970 }
    Alert:
      type: object
      additionalProperties: false
      required: [name, peer, value, expire, valid, weight, partitionable, received_at, triggered_at]
      properties:
        name: { type: string }
        peer: { type: string }
        value: { type: string }
        expire: { type: integer }
        valid: { type: boolean }
        weight: { type: integer }
        partitionable: { type: boolean }
        received_at: { type: integer }
        triggered_at: { $ref: "#/components/schemas/Time" }
    Why:
      type: object
      additionalProperties: false
      required: [cid, pin, peers, choice, metrics]
      properties:
        cid: { type: string }
        pin: { nullable: true, allOf: [ { $ref: "#/components/schemas/Pin" } ] }
        peers: { type: array, items: { $ref: "#/components/schemas/WhyPeer" } }
        failures: { $ref: "#/components/schemas/Failures" }
        choice:
          type: object
          nullable: true
          description: How the peers were chosen, where a peer remembers it
          additionalProperties: false
          required: [at, by, preferred, metrics]
          properties:
            at: { $ref: "#/components/schemas/Time" }
            by: { type: string }
            preferred: { type: array, items: { type: string }, description: Peers that the user asked for }
            metrics: { type: array, items: { $ref: "#/components/schemas/Metric" } }
        metrics: { type: array, items: { $ref: "#/components/schemas/Metric" } }
    WhyPeer:
      type: object
      additionalProperties: false
      required: [peer, peername, allocated, member, status, timestamp, error, attempt_count, held, next_try, last_seen]
      properties:
        peer: { type: string }
        peername: { type: string }
        allocated: { type: boolean }
        member: { type: boolean }
        status: { $ref: "#/components/schemas/Status" }
        timestamp: { $ref: "#/components/schemas/Time" }
        error: { type: string }
        attempt_count: { type: integer }
        held: { type: boolean, nullable: true, description: Whether the daemon pins it, where it was asked }
        next_try: { nullable: true, allOf: [ { $ref: "#/components/schemas/Time" } ] }
        last_seen: { nullable: true, allOf: [ { $ref: "#/components/schemas/Time" } ] }
        retained: { $ref: "#/components/schemas/Retention" }
    FilePin:
      type: object
      additionalProperties: false
      required: [replication_factor_min, replication_factor_max, name, mode, shard_size, user_allocations, expire_at, metadata, pin_update, origins, cid, type, allocations, max_depth, reference, timestamp, file]
      properties:
        replication_factor_min: { type: integer }
        replication_factor_max: { type: integer }
        name: { type: string }
        mode: { type: string, enum: [recursive, direct] }
        shard_size: { type: integer, minimum: 0 }
        user_allocations: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        expire_at: { $ref: "#/components/schemas/Time" }
        metadata: { type: object, nullable: true, additionalProperties: { type: string } }
        pin_update: { type: string, nullable: true }
        origins: { type: array, nullable: true, items: { $ref: "#/components/schemas/Multiaddr" } }
        cid: { $ref: "#/components/schemas/Cid" }
        type: { type: string, enum: [pin, meta-pin, clusterdag-pin, shard-pin, bad-type, all] }
        allocations: { type: array, nullable: true, items: { $ref: "#/components/schemas/PeerId" } }
        max_depth: { type: integer }
        reference: { type: string, nullable: true }
        timestamp: { $ref: "#/components/schemas/Time" }
        file: { $ref: "#/components/schemas/FileInfo" }
    FileInfo:
      type: object
      additionalProperties: false
      required: [name, other_names, kind, size, dag_size]
      properties:
        name: { type: string, description: The first file name. Empty if unknown. }
        other_names: { type: array, items: { type: string }, description: The names under which the same content was added later }
        kind: { type: string, nullable: true, description: "`file`, `directory`, `symlink` or `other`" }
        size: { type: integer, minimum: 0, nullable: true, description: "The length of a file, and otherwise `dag_size`" }
        dag_size: { type: integer, minimum: 0, nullable: true, description: The total size of the blocks }
    Capacity:
      type: object
      additionalProperties: false
      required: [peers, replicas, raw_total_bytes, raw_free_bytes, usable_total_bytes, usable_free_bytes]
      properties:
        peers: { type: integer, minimum: 0 }
        replicas: { type: integer, minimum: 0 }
        raw_total_bytes: { type: integer, minimum: 0 }
        raw_free_bytes: { type: integer, minimum: 0 }
        usable_total_bytes: { type: integer, minimum: 0 }
        usable_free_bytes: { type: integer, minimum: 0 }
    SpaceUsage:
      type: object
      additionalProperties: false
      required: [guests]
      properties:
        cluster:
          type: object
          description: What no guest uses. The sizes include every replica.
          additionalProperties: false
          required: [files_bytes, versions_bytes, trash_bytes, other_bytes, free_bytes]
          properties:
            files_bytes: { type: integer, minimum: 0 }
            versions_bytes: { type: integer, minimum: 0, description: What only older versions of folders and published names need }
            trash_bytes: { type: integer, minimum: 0, description: Removed content that is still on the disks }
            other_bytes: { type: integer, minimum: 0, description: "The rest, such as the daemons' own pins and caches" }
            free_bytes: { type: integer, minimum: 0, description: What is left without the trash }
        guests: { type: array, items: { $ref: "#/components/schemas/GuestUsage" } }
    GuestUsage:
      type: object
      additionalProperties: false
      required: [name, used_bytes, quota_bytes]
      properties:
        name: { type: string }
        used_bytes: { type: integer, minimum: 0, description: The size of one replica of each pin. The quota limits this. }
        quota_bytes: { type: integer, minimum: 0, nullable: true }
        stored_bytes: { type: integer, minimum: 0, description: The size of all replicas of the pins that only guests need }
        warning: { type: string, description: "After a change, the peers that have not stored it" }
    Fetching:
      type: object
      additionalProperties: false
      required: [peer, blocks]
      properties:
        peer: { type: string }
        blocks: { type: integer, minimum: 0, description: Blocks that the daemon has so far }
        bytes: { type: integer, minimum: 0, nullable: true, description: "With `percent`, the size of those blocks" }
        total_bytes: { type: integer, minimum: 0, nullable: true, description: "With `percent`, the size of all blocks" }
        percent: { type: integer, minimum: 0, maximum: 99, nullable: true }
    MissingPeer:
      type: object
      additionalProperties: false
      required: [id, peername, missing_since]
      properties:
        id: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        missing_since: { $ref: "#/components/schemas/Time" }
    Activity:
      type: object
      additionalProperties: false
      required: [peer, peername, error, fetching, waiting, next_retry]
      properties:
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        error: { type: string }
        fetching: { type: array, items: { $ref: "#/components/schemas/FetchedPin" } }
        waiting:
          type: object
          additionalProperties: false
          required: [new, retries, unpins, failed]
          properties:
            new: { type: integer }
            retries: { type: integer }
            unpins: { type: integer }
            failed: { type: integer }
        next_retry: { nullable: true, allOf: [ { $ref: "#/components/schemas/Time" } ] }
    FetchedPin:
      type: object
      additionalProperties: false
      required: [cid, name, since, attempt, blocks, blocks_per_second]
      properties:
        cid: { $ref: "#/components/schemas/Cid" }
        name: { type: string }
        since: { $ref: "#/components/schemas/Time" }
        attempt: { type: integer }
        blocks: { type: integer }
        blocks_per_second: { type: number }
    Orphan:
      type: object
      additionalProperties: false
      required: [cid, name, peer, peername, from_cluster, error]
      properties:
        cid: { nullable: true, allOf: [ { $ref: "#/components/schemas/Cid" } ] }
        name: { type: string }
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        from_cluster: { type: boolean }
        error: { type: string }
    Drain:
      type: object
      additionalProperties: false
      required: [id, peername, to, moved_by, since, left, stuck, everywhere, reason]
      properties:
        id: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        to: { type: string, description: empty where every peer can take the pins }
        moved_by: { $ref: "#/components/schemas/PeerId" }
        since: { $ref: "#/components/schemas/Time" }
        left: { type: integer, nullable: true, description: "`null` until the pins are counted" }
        stuck: { type: integer }
        everywhere: { type: integer }
        reason: { type: string }
    PinMove:
      type: object
      additionalProperties: false
      required: [cid, name, from, to, bytes]
      properties:
        cid: { $ref: "#/components/schemas/Cid" }
        name: { type: string }
        from: { $ref: "#/components/schemas/PeerId" }
        to: { $ref: "#/components/schemas/PeerId" }
        bytes: { type: integer, nullable: true }
    MoveProgress:
      type: object
      additionalProperties: false
      required: [peer, peername, left, done, failed, cancelled, reason, moves]
      properties:
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        left: { type: integer }
        done: { type: integer }
        failed: { type: integer }
        cancelled: { type: integer }
        reason: { type: string }
        moves: { type: array, description: Up to 100 unfinished moves, items: { $ref: "#/components/schemas/PinMove" } }
    Maintenance:
      type: object
      additionalProperties: false
      required: [id, peername, "on", since]
      properties:
        id: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        "on": { type: boolean }
        since: { $ref: "#/components/schemas/Time" }
    Scope: { type: string, enum: [read, add, write, admin] }
    ScopedToken:
      type: object
      required: [id, name, scope, created_at, expires_at, revoked_at]
      properties:
        id: { type: string }
        name: { type: string }
        scope: { $ref: "#/components/schemas/Scope" }
        created_at: { $ref: "#/components/schemas/Time" }
        expires_at: { type: string, format: date-time, nullable: true }
        revoked_at: { type: string, format: date-time, nullable: true }
        created_by: { type: string, description: "Only in the list of tokens, if known: user:NAME, token:NAME or anonymous" }
        own: { type: boolean, description: "If present, the token has the scope `own`, and its `scope` is `add`" }
        quota_bytes: { type: integer, minimum: 0, description: "With `own`, the quota, if there is one" }
        share: { type: string, description: "If present, the token is a link to this path, and its scope does not apply. With `latest`, the path starts with a published name." }
        ended: { type: boolean, description: "If present, the link's content has been removed or has expired" }
        publish: { type: array, items: { type: string }, description: "If present, the token can only publish these names, and its scope does not apply" }
    FolderChange:
      type: object
      description: >-
        If `to` ends with a slash or is a directory, the source goes into it. Otherwise it gets that name. A source that ends with
        `/.` stands for the entries of a directory. Missing directories are created.
      required: [op]
      properties:
        op: { type: string, enum: [put, mkdir, move, copy, link, remove] }
        from: { type: string, description: "The source of `move` and `copy`. For `put`, a path in the upload, by default all of it." }
        to: { type: string, description: "The target of `put`, `move`, `copy` and `link`" }
        cid: { type: string, description: "The source of `link`, which is stored before the change is made" }
        name: { type: string, description: "For `link`, the name inside a directory, or `.` for its entries. By default the CID." }
        path: { type: string, description: "What `mkdir` creates, or `remove` removes" }
        may_exist: { type: boolean, description: "For `mkdir`, whether the directory may exist already" }
        recursive: { type: boolean, description: "For `remove`, whether the path may be a directory with entries" }
        expect: { type: string, description: "For `remove`, the CID that the path must still have" }
    ChangedFolder:
      allOf:
        - { $ref: "#/components/schemas/NameVersion" }
        - type: object
          properties:
            ended_links: { type: array, description: "The links that a removal, or a move out of the folder, has ended", items: { type: string } }
            remaining_links: { type: array, description: The links to enclosing directories that still show something removed, items: { type: string } }
    TreePath:
      type: string
      description: >-
        The name of a folder and a path in it. A byte that is not UTF-8 is written as the character U+10FF00 plus that byte.
    TreeItem:
      allOf:
        - { $ref: "#/components/schemas/ContentEntry" }
        - type: object
          required: [path, source, version, may]
          properties:
            path: { $ref: "#/components/schemas/TreePath" }
            source: { type: string, description: "A CID and a percent-encoded path, at which `/content` has it" }
            version: { type: integer, description: The version of the folder that has the item }
            changed_at: { $ref: "#/components/schemas/Time" }
            may: { type: array, description: "What the caller may do with it, besides reading it", items: { type: string, enum: [write, remove, delete] } }
            includes_until:
              description: Present if the directory was rebuilt from the history of release 0.4.0. It may also have the files that were added until this time.
              allOf: [{ $ref: "#/components/schemas/Time" }]
    TreeChange:
      type: object
      description: >-
        Paths are written as a `TreePath`. If `to` ends with a slash or is a directory, the source goes into it. Otherwise it gets that
        name. A source that ends with `/.` stands for the entries of a directory. Missing folders and directories are created.
      required: [op]
      properties:
        op: { type: string, enum: [put, mkdir, move, copy, link, move_pin, remove, require] }
        from: { type: string, description: "The source of `move` and `copy`. For `put`, a path in the upload, by default all of it." }
        to: { type: string, description: "The target of `put`, `move`, `copy`, `link` and `move_pin`" }
        at: { type: string, description: "For `copy`, the moment of the source, as in the parameter `at`" }
        replace: { type: boolean, description: "For `move` and `move_pin`, whether a file may be replaced. It goes to the trash." }
        cid: { type: string, description: "The content that `link` copies, or the pin that `move_pin` takes into a folder" }
        name: { type: string, description: "For `link`, the name inside a directory, or `.` for its entries. For `move_pin`, the one name of the pin that is moved." }
        path: { type: string, description: "What `mkdir` creates, `remove` removes, or `require` checks" }
        may_exist: { type: boolean, description: "For `mkdir`, whether the directory may exist already" }
        recursive: { type: boolean, description: "For `remove`, whether the path may be a folder, or a directory with entries" }
        all_versions: { type: boolean, description: "For `remove`, whether the path is deleted for good, with all its versions" }
        cids: { type: array, description: "For `require`, the CIDs that the path may have, or `*` for any. Without one, it must not exist.", items: { type: string } }
    ChangedTree:
      type: object
      required: [folders, removed, replaced, ended_links]
      properties:
        folders: { type: array, description: The new version of each changed folder that still exists, items: { $ref: "#/components/schemas/ChangedFolder" } }
        removed: { type: array, description: The IDs in the trash of what was removed, items: { type: string } }
        replaced: { type: array, description: The IDs in the trash of the files that moves have replaced, items: { type: string } }
        ended_links: { type: array, description: The links that have ended with a removed folder, items: { type: string } }
        deletion: { $ref: "#/components/schemas/Deletion" }
    StoredPath:
      allOf:
        - { $ref: "#/components/schemas/ChangedTree" }
        - type: object
          required: [path]
          properties:
            path: { $ref: "#/components/schemas/TreePath" }
            cid: { type: string, description: The CID of the file that this request has stored. Absent for a directory. }
    TrashItem:
      type: object
      required: [id, kind, path, cid, removed_at]
      properties:
        id: { type: string, description: Stands for this removal and no other }
        kind: { type: string, enum: [file, directory, folder, pin] }
        path: { type: string, description: "The `TreePath` that it had, or the name of a pin" }
        cid: { type: string, description: Its last content }
        size: { type: integer, description: "The length of a file, or the size of all blocks of anything else. Absent if it is unknown." }
        removed_at: { $ref: "#/components/schemas/Time" }
    RestoredItem:
      type: object
      required: [id, path]
      properties:
        id: { type: string }
        path: { type: string, description: "The `TreePath` that it has now, or the name of a pin" }
        content: { $ref: "#/components/schemas/ContentState" }
        error: { type: string, description: Why it was not restored. Absent if it was. }
    Deletion:
      type: object
      required: [n_deleted, ended_links, still_needed_by, unreached, errors]
      properties:
        n_deleted: { type: integer, description: The number of items or versions that were deleted }
        ended_links: { type: array, items: { type: string } }
        still_needed_by: { type: array, description: What else has some of the content. Those blocks stay., items: { type: string } }
        unreached: { type: array, description: "The members that may still have the blocks, each with the reason", items: { type: string } }
        errors: { type: array, description: Why some items were not deleted, items: { type: string } }
    PathVersion:
      type: object
      required: [version, time, state, cid, kind, size, source]
      properties:
        version: { type: integer, description: A version of the folder that has had this content }
        moved_from: { type: string, description: "The path from the top that the file had in that version, if it has moved since" }
        time: { $ref: "#/components/schemas/Time" }
        state: { type: string, enum: [current, replaced, removed] }
        cid: { type: string }
        kind: { type: string }
        size: { type: integer }
        source: { type: string, description: "A CID and a percent-encoded path, at which `/content` has it" }
        includes_until:
          description: Present for a directory that was rebuilt from the history of release 0.4.0. It may also have the files that were added until this time.
          allOf: [{ $ref: "#/components/schemas/Time" }]
    PublishedName:
      type: object
      required: [name, keep, current, versions]
      properties:
        name: { type: string }
        folder_id: { type: string, description: "The ID under which the versions are stored. Absent if that is the name." }
        keep: { type: integer }
        current: { nullable: true, allOf: [{ $ref: "#/components/schemas/NameVersion" }] }
        latest: { description: "For a folder, the version with the latest changes. It may not be current yet.", allOf: [{ $ref: "#/components/schemas/NameVersion" }] }
        versions: { type: array, description: The highest number first, items: { $ref: "#/components/schemas/NameVersion" } }
        hosts: { type: array, description: "The host names under which this peer serves the name. Absent in the list of all names.", items: { type: string } }
        port: { type: integer, description: The port on which other machines reach these hosts with plain HTTP. Absent without such a port for sites. }
        ipns:
          type: object
          description: The IPNS record with which this peer follows the name. Absent if the peer has no key for it.
          required: [key, name, cid, error]
          properties:
            key: { type: string, description: The key's name in the keystore of the IPFS daemon }
            name: { type: string, description: The IPNS name. Empty until the daemon has listed the key. }
            cid: { type: string, nullable: true, description: The CID that the peer has last published since it started }
            error: { type: string, description: Why the last attempt failed. Empty if it succeeded. }
        follows:
          type: object
          description: The source from which this peer takes new versions. Absent if it has none.
          required: [source, checked_at, state, detail]
          properties:
            source: { type: string }
            checked_at: { type: string, format: date-time, nullable: true }
            state: { type: string, enum: [checking, up_to_date, pending, differs, refused, failed] }
            detail: { type: string, description: The reason for the state and what to do }
    NameVersion:
      type: object
      required: [name, version, id, cid, state, published_at, stamp, replication_factor_min, replication_factor_max]
      properties:
        name: { type: string }
        version: { type: integer, description: Concurrent versions can have the same number }
        id: { type: string }
        cid: { type: string }
        state: { type: string, enum: [current, pending, previous, superseded, releasing] }
        published_at: { type: string, format: date-time }
        stamp: { type: integer, format: int64, description: Orders the publications and rollbacks of a name }
        replication_factor_min: { type: integer }
        replication_factor_max: { type: integer }
    ArchiveState:
      type: object
      required: [runs, archived_at, state_created_at, never_stored, settings]
      properties:
        runs: { type: array, items: { type: string }, description: The latest runs that the cluster has made or restored }
        archived_at: { type: string, format: date-time, nullable: true, description: When the last good run was saved }
        state_created_at: { type: string, format: date-time, nullable: true }
        cluster_created_at: { type: string, format: date-time, nullable: true, description: The earliest such time of the members that respond }
        members: { type: array, items: { type: string }, description: The IDs of the trusted members }
        never_stored: { type: array, items: { type: string }, description: The pins whose content has never arrived }
        settings:
          type: object
          properties:
            private: { type: boolean, nullable: true }
            tokens: { type: array, items: { type: string } }
            host_names: { type: array, items: { type: string } }
            access_rules: { type: array, items: { type: string } }
            ipns_keys: { type: array, items: { type: string } }
            partial: { type: boolean, description: Whether the lists may lack entries. Without the scope admin they are empty. }
    BackupHeader:
      type: object
      required: [ipfs_cluster_backup, peer, created_at, warning]
      properties:
        ipfs_cluster_backup: { type: integer, description: The version of the format }
        peer: { type: string }
        created_at: { type: string, format: date-time }
        warning: { type: string, description: Why the backup may lack pins; empty if there is no such reason }
    BackupTrailer:
      type: object
      required: [end_of_backup, pins, sha256]
      properties:
        end_of_backup: { type: boolean }
        pins: { type: integer }
        sha256: { type: string, description: The checksum of every byte before this line }
    PinAtRisk:
      type: object
      additionalProperties: false
      required: [cid, name, min, remaining]
      properties:
        cid: { $ref: "#/components/schemas/Cid" }
        name: { type: string }
        min: { type: integer }
        remaining: { type: integer }
    Retention:
      type: object
      additionalProperties: false
      required: [needed, confirmed, waiting_for]
      properties:
        needed: { type: integer }
        confirmed: { type: integer }
        waiting_for: { type: array, items: { $ref: "#/components/schemas/PeerId" } }
    AuditRow:
      type: object
      additionalProperties: false
      required: [cid, name, min, max, held, missing, surplus, peers]
      properties:
        cid: { $ref: "#/components/schemas/Cid" }
        name: { type: string }
        min: { type: integer }
        max: { type: integer }
        held: { type: integer }
        missing: { type: integer }
        surplus: { type: integer }
        peers: { type: array, items: { $ref: "#/components/schemas/AuditPeer" } }
        shared_zone: { type: boolean, description: Present if replicas share a failure domain and could be spread }
    ReplicaCount:
      type: object
      additionalProperties: false
      required: [cid, confirmed, minimum, wanted, lost, lacking, error]
      properties:
        cid: { $ref: "#/components/schemas/Cid" }
        confirmed: { type: integer, description: Number of replicas that count }
        unobserved: { type: integer, description: "Number of further peers whose lower Go cluster lists the pin, without evidence of its content. Omitted if 0" }
        minimum: { type: integer, description: "The minimum replication factor. For a pin on every peer it is 2, or 1 in a cluster of one" }
        wanted: { type: integer, description: "Number of allocated peers. For a pin on every peer, the members that respond" }
        lost: { type: boolean, description: "No replica can be reached, and the pin is not simply new" }
        lacking: { type: array, description: The allocated peers whose replicas do not count, items: { $ref: "#/components/schemas/AuditPeer" } }
        error: { type: string, description: Why the shards of a sharded pin cannot be counted }
    AuditPeer:
      type: object
      additionalProperties: false
      required: [peer, peername, status, error, missing_since]
      properties:
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        status: { $ref: "#/components/schemas/Status" }
        error: { type: string }
        missing_since: { nullable: true, allOf: [ { $ref: "#/components/schemas/Time" } ] }
        retained: { $ref: "#/components/schemas/Retention" }
    Event:
      type: object
      additionalProperties: false
      required: [id, type, at]
      properties:
        id: { type: integer, description: Larger than those of all events before it }
        type: { type: string, enum: [alive, started, missed, pinned, unpinned, reallocated, state, error, peer_up, peer_down, alert, write] }
        at: { $ref: "#/components/schemas/Time" }
        cid: { $ref: "#/components/schemas/Cid" }
        name: { type: string, description: Name of the pin }
        peer: { $ref: "#/components/schemas/PeerId" }
        peername: { type: string }
        status: { $ref: "#/components/schemas/Status" }
        error: { type: string }
        failure: { $ref: "#/components/schemas/FailureCode" }
        allocations: { type: array, description: Peers that the pin is for; none is all of them, items: { $ref: "#/components/schemas/PeerId" } }
        before: { type: array, description: Peers that it was for, items: { $ref: "#/components/schemas/PeerId" } }
        metric: { type: string, description: The metric that has stopped }
        token: { type: string, description: The name of the scoped token behind it }
    About:
      type: object
      additionalProperties: false
      required: [peername, read_only, gateways]
      properties:
        peername: { type: string }
        build: { type: string, description: The version and commit of ipfs-cluster-rs; absent in older releases }
        own: { type: boolean, description: "Present if the token of the request has the scope `own`" }
        has_link_address: { type: boolean, description: Present if the peer has an address for links that other machines can reach }
        party: { type: string, description: "The party of the request's claims, if its token has the scope `add` or `own`" }
        scope: { type: string, enum: [read, add, write, admin], description: The scope of the request's token if it has one }
        privacy: { type: string, enum: [public, private], description: "Whether the IPFS daemon has a swarm key; absent if that is unknown" }
        public_gateways: { type: array, items: { type: string }, description: The public host names of the gateway }
        sites: { type: object, additionalProperties: { type: string }, description: The published name of each host name }
        read_only: { type: boolean }
        gateways: { type: array, items: { $ref: "#/components/schemas/Multiaddr" } }
    Summary:
      type: object
      additionalProperties: false
      required: [state, problems, peers, complete, notes, checked_at, consensus, members, pins, queued, pinning, errors, next_recover]
      properties:
        state: { type: string, enum: [healthy, degraded, data_unavailable, unknown] }
        problems:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [kind, severity, message, pins, examples, command]
            properties:
              kind: { type: string, enum: [pins_unavailable, pins_under_replicated, pins_failing, pins_in_one_zone, peer_offline, daemon_down, disk_full, quorum_lost, repair_paused, clock_skew, drain_running, rebalance_running, pins_fetching, other] }
              severity: { type: string, enum: [critical, warning, info] }
              message: { type: string }
              peer: { type: string }
              peer_name: { type: string }
              pins: { type: integer, nullable: true }
              examples: { type: array, maxItems: 10, items: { type: string } }
              command: { type: string }
        peers:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [id, name, online, daemon_up, drained, pins, used_bytes, total_bytes]
            properties:
              id: { type: string }
              name: { type: string }
              online: { type: boolean }
              daemon_up: { type: boolean, nullable: true }
              drained: { type: boolean }
              build: { type: string }
              pins: { type: integer, nullable: true }
              used_bytes: { type: integer, nullable: true }
              total_bytes: { type: integer, nullable: true }
        used_bytes: { type: integer, nullable: true }
        total_bytes: { type: integer, nullable: true }
        complete: { type: boolean }
        notes: { type: array, items: { type: string } }
        checked_at: { $ref: "#/components/schemas/Time" }
        archived_at: { $ref: "#/components/schemas/Time" }
        codes: { type: array, items: { type: string }, description: The code of each problem }
        headlines:
          type: array
          description: With `headlines=true`, the problems merged by their cause. Their wording may change
          items:
            type: object
            properties:
              kind: { type: string }
              severity: { type: string }
              text: { type: string }
              advice: { type: string }
              peers: { type: array, items: { type: string } }
              examples: { type: array, items: { type: string } }
              command: { type: string }
              code: { type: string }
              step: { type: string, description: Names `command` without its arguments }
              advice_has_command: { type: boolean }
              details: { type: array, items: { type: string } }
        consensus: { type: string }
        members: { type: integer }
        pins: { type: integer }
        queued: { type: integer }
        pinning: { type: integer }
        errors: { type: integer }
        next_recover: { nullable: true, allOf: [ { $ref: "#/components/schemas/Time" } ] }
    Bandwidth:
      type: object
      additionalProperties: false
      required: [total_in, total_out, rate_in, rate_out]
      properties:
        total_in: { type: integer }
        total_out: { type: integer }
        rate_in: { type: number }
        rate_out: { type: number }
