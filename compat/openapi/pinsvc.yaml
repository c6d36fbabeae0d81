# The pinning service, port 9097: the published IPFS Pinning Service API 1.0.0 as a cluster serves it. Served as JSON at
# /openapi.json; the test `openapi` holds it against the table of routes and against what the parsers read.
openapi: 3.0.3
info:
  title: IPFS Cluster pinning service
  version: 1.0.0
  description: >-
    Remote pins, one for each CID: a request is named by its CID. A trailing slash is answered by a redirect.
servers:
  - url: http://127.0.0.1:9097
  - { url: ".", description: "The address that serves this document, including the path prefix of a reverse proxy" }
# with credentials configured, every route but /health asks for them; without, none does
security:
  - {}
  - basic: []
  - bearer: []
paths:
  /pins:
    get:
      operationId: list
      summary: Pins, newest first
      description: >-
        Internal pins, such as shards and replicated MFS roots, are not listed. A sharded pin is listed by its root.
      parameters:
        - { name: cid, in: query, description: "CIDs, separated by commas; the filters do not count then", schema: { type: string }, example: bafkqabdsnuqgc }
        - { name: name, in: query, description: 255 bytes at most, schema: { type: string, maxLength: 255 } }
        - { name: match, in: query, description: How names are compared, schema: { type: string, enum: [exact, iexact, partial, ipartial] } }
        - { name: status, in: query, description: "Statuses, separated by commas; unknown ones are ignored beside a known one", schema: { type: string }, example: "queued,pinning" }
        - { name: before, in: query, description: "RFC 3339", schema: { type: string, format: date-time } }
        - { name: after, in: query, description: "RFC 3339; only pins created later are listed", schema: { type: string, format: date-time } }
        - { name: limit, in: query, schema: { type: integer, minimum: 0 }, example: 10 }
        - { name: meta, in: query, description: "A JSON object of strings that the metadata has", schema: { type: string }, example: '{"key":"value"}' }
      responses:
        "200": { description: A page, content: { application/json: { schema: { $ref: "#/components/schemas/PinResults" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: add
      summary: Asks for a pin
      description: >-
        A token with the scope `add` gets its own claim on the CID, even if the pin exists, and that claim can only grow.
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } }
      responses:
        "202": { description: Accepted, content: { application/json: { schema: { $ref: "#/components/schemas/PinStatus" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "500": { $ref: "#/components/responses/Failed" }
  /pins/{requestID}:
    parameters:
      - { name: requestID, in: path, required: true, description: A CID, schema: { type: string, minLength: 1 }, example: bafkqabdsnuqgc }
    get:
      operationId: get
      summary: Where a pin stands
      responses:
        "200": { description: The status, content: { application/json: { schema: { $ref: "#/components/schemas/PinStatus" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    post:
      operationId: replace
      summary: Replaces a pin, with its metadata and origins
      description: The old content stays pinned until the new pin is replicated.
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: "#/components/schemas/Pin" } } }
      responses:
        "202": { description: Accepted, content: { application/json: { schema: { $ref: "#/components/schemas/PinStatus" } } } }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
    delete:
      operationId: remove
      summary: Removes a pin
      description: >-
        Releases the claims of users, tokens and proxy secrets. The content stays pinned if another party, such as an
        upper cluster or an MFS, still needs it.
      responses:
        "202": { description: Accepted }
        "400": { $ref: "#/components/responses/Refused" }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
        "404": { $ref: "#/components/responses/NotFound" }
        "500": { $ref: "#/components/responses/Failed" }
  /token:
    post:
      operationId: token
      summary: A token for the authenticated user
      responses:
        "200": { description: The token, content: { application/json: { schema: { $ref: "#/components/schemas/Token" } } } }
        # also where no credentials are configured
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
  /health:
    get:
      operationId: health
      summary: Whether the peer answers; asks for no credentials
      security: [{}]
      responses:
        "204": { description: It does }
  /openapi.json:
    get:
      operationId: openapi
      summary: This document
      responses:
        "200": { description: The document, content: { application/json: { schema: { type: object } } } }
        "401": { $ref: "#/components/responses/Unauthorized" }
        "403": { $ref: "#/components/responses/Forbidden" }
components:
  securitySchemes:
    basic: { type: http, scheme: basic }
    bearer: { type: http, scheme: bearer, bearerFormat: JWT }
  responses:
    Refused: { description: The request cannot be read, content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } } }
    Unauthorized: { description: Credentials are missing or wrong, content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } } }
    Forbidden: { description: "The scope of the token, the origin, the host or the local user is not allowed", content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } } }
    NotFound: { description: There is no such pin, content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } } }
    Failed: { description: The cluster could not do it, content: { application/json: { schema: { $ref: "#/components/schemas/Failure" } } } }
  schemas:
    Failure:
      type: object
      additionalProperties: false
      required: [error]
      properties:
        error:
          type: object
          additionalProperties: false
          required: [reason]
          properties: { reason: { type: string }, details: { type: string } }
    Token:
      type: object
      additionalProperties: false
      required: [token]
      properties: { token: { type: string } }
    Pin:
      type: object
      required: [cid]
      properties:
        cid: { type: string, minLength: 2, example: bafkqabdsnuqgc }
        name: { type: string, maxLength: 255 }
        origins: { type: array, maxItems: 20, items: { type: string } }
        meta:
          type: object
          additionalProperties: { type: string }
          description: >-
            Keys that start with `pinned-for:` record claims. A request ignores them, or is refused with status 403 if its
            token has the scope `add`.
    PinStatus:
      type: object
      additionalProperties: false
      required: [requestid, status, created, pin, delegates, info]
      properties:
        requestid: { type: string }
        status: { type: string, enum: [queued, pinning, pinned, failed] }
        created: { type: string, format: date-time }
        pin: { $ref: "#/components/schemas/Pin" }
        delegates: { type: array, maxItems: 20, uniqueItems: true, items: { type: string, pattern: "^/" } }
        info: { type: object, additionalProperties: { type: string } }
    PinResults:
      type: object
      additionalProperties: false
      required: [count, results]
      properties:
        count: { type: integer, minimum: 0 }
        results: { type: array, items: { $ref: "#/components/schemas/PinStatus" } }
