# Prometheus alert rules for peers that are scraped under the job `ipfs-cluster`. List this file under rule_files in prometheus.yml.
groups:
  - name: ipfs-cluster
    rules:
      - alert: IPFSClusterPeerDown
        expr: up{job="ipfs-cluster"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Prometheus has not reached this peer for five minutes. Start it again. Run ipfs-cluster-ctl health summary on another peer to see which pins are affected.
      - alert: IPFSClusterDataUnavailable
        expr: max by (job) (ipfscluster_health_pins{kind="pins_unavailable"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} pins have no available replica"
          description: Run ipfs-cluster-ctl health summary to see the cause.
      - alert: IPFSClusterDegraded
        expr: max by (job) (ipfscluster_health_state{state="degraded"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded"
          description: Run ipfs-cluster-ctl health summary to see the cause.
      - alert: IPFSClusterHealthUnknown
        expr: min by (job) (ipfscluster_health_state{state="unknown"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "No peer can confirm that the cluster is healthy"
          description: Run ipfs-cluster-ctl health summary to see the cause.
      - alert: IPFSClusterPinErrors
        expr: max by (job) (ipfscluster_health_pins{kind="pins_failing"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} pins are failing"
          description: Run ipfs-cluster-ctl status --filter pin_error to see the causes, or open the Errors page of the web UI.
      - alert: IPFSClusterPinsUnderReplicated
        expr: max by (job) (ipfscluster_health_pins{kind="pins_under_replicated"}) > 0
        for: 1h
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} pins have too few replicas"
          description: Run ipfs-cluster-ctl audit to see the pins, and the peers that lack them.
      - alert: IPFSClusterPinsStuck
        expr: ipfscluster_pins_pin_queued > 0 and rate(ipfscluster_pins_pin_add[30m]) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Pins are queued on {{ $labels.instance }}, but none has started for 30 minutes"
          description: The peer's IPFS daemon may be stuck. Run ipfs-cluster-ctl activity to see what it is working on.
      - alert: IPFSClusterArchiveStale
        expr: min by (job) (ipfscluster_archive_age_seconds) > 2 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The last good run of the archive was {{ $value | humanizeDuration }} ago"
          description: The job that runs ipfs-cluster-ctl archive create has stopped, fails, or leaves pins out. Read its log.
      - alert: IPFSClusterDiskNearlyFull
        expr: ipfscluster_repo_used_bytes / ipfscluster_repo_total_bytes >= 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The IPFS repository of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: A full peer gets no new pins. Run ipfs-cluster-ctl health summary to see how to free space.
      - alert: IPFSClusterCorruptBlocks
        expr: increase(ipfscluster_blockstore_corrupt_blocks[1d]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found corrupt blocks"
          description: The node fetches them again. Check its disks, because one may be failing.
      - alert: IPFSClusterDamagedPins
        expr: ipfscluster_blockstore_damaged_pins > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} pins lack blocks on {{ $labels.instance }}"
          description: If no other IPFS node has the blocks, add the content again. Run ipfs-cluster-ctl status --filter error to list the pins.
      - alert: IPFSClusterBlockStoreFault
        expr: ipfscluster_blockstore_faults > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The block store of {{ $labels.instance }} has a fault"
          description: Run ipfs-cluster-ctl health summary to see the fault and its remedy.
      - alert: IPFSClusterNodeCutOff
        expr: ipfscluster_dht_cut_off == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The IPFS node of {{ $labels.instance }} is cut off from the IPFS network"
          description: The public cannot find its content. Run ipfs-cluster-service doctor on that machine.
      - alert: IPFSClusterAddsLoseDestinations
        expr: increase(ipfscluster_add_failed_destinations[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Uploads through {{ $labels.instance }} did not reach every peer"
          description: The uploads succeeded, and the other peers will fetch the missing blocks. If this repeats, check the network between the peers.
      - alert: IPFSClusterHistoryIncomplete
        expr: ipfscluster_crdt_unfinished_nodes > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks part of the pinset's history"
          description: Its list of pins may be out of date, because no reachable member has some changes. Start the members that are offline.
      - alert: IPFSClusterNoLeader
        expr: ipfscluster_raft_has_leader == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no Raft leader, so pins cannot be changed"
          description: More than half of the members must be online and connected. Run ipfs-cluster-ctl health raft to see which are missing.
      - alert: IPFSClusterFilesRunOut
        expr: process_open_fds{job="ipfs-cluster"} / process_max_fds{job="ipfs-cluster"} > 0.8
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files"
          description: At the limit, it cannot accept connections. Raise LimitNOFILE in its systemd unit, or ulimit -n, and restart it.
