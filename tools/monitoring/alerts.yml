# Alerts of a Martlet cell for Prometheus. `martlet health` says more: the cause and what to run.
# Give each cell its own job.
groups:
  - name: martlet
    rules:
      - alert: MartletNoLeader
        # The second term covers a cell whose masters are all down while another cell is up.
        expr: >-
          sum by (job) (martlet_master_leads) < 1
          or (count by (job) (up and last_over_time(martlet_master_leads[1d])) unless count by (job) (martlet_master_leads))
          or absent(martlet_master_leads)
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: No master leads, everything that needs names waits
          next: start masters until a majority is up (martlet health)
      - alert: MartletHealthCritical
        expr: max by (job, code) (martlet_health) == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "martlet health reports {{ $labels.code }}"
          next: martlet health
      - alert: MartletHealthWarning
        expr: max by (job, code) (martlet_health) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "martlet health reports {{ $labels.code }}"
          next: martlet health
      - alert: MartletWritesWait
        expr: sum by (job) (martlet_replica_sets{state="waiting"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replica sets wait for a member, and writes to them too"
          next: martlet health
      - alert: MartletDiskRefusesData
        expr: martlet_disk_refuses_data == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is full: writes fail with ENOSPC"
          next: martlet trash empty, then another chunk server
      - alert: MartletMasterDown
        expr: martlet_master_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "master {{ $labels.master }} is not heard"
          next: start it again
      - alert: MartletChunkServerDown
        expr: martlet_chunkserver_up == 0 unless martlet_chunkserver_maintenance == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.chunkserver }} is not heard"
          next: start it again, or martlet explain {{ $labels.chunkserver }}
      - alert: MartletTooFewCopies
        expr: sum by (job) (martlet_replica_sets{state="under_replicated"}) > 0 unless sum by (job) (martlet_chunkserver_maintenance) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replica sets lack copies"
          next: martlet health
      - alert: MartletNearlyFull
        expr: martlet_chunkserver_used_bytes / (martlet_chunkserver_capacity_bytes > 0) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.chunkserver }} is {{ $value | humanizePercentage }} full"
          next: start another chunk server, then martlet rebalance plan
      - alert: MartletMasterDiskNearlyFull
        expr: martlet_master_disk_free_bytes < 512 * 1024 * 1024
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the log of the master at {{ $labels.instance }} has no room soon"
          next: make room there
      - alert: MartletDamage
        expr: martlet_damaged_records > 0 or martlet_disputed_blocks > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records on {{ $labels.instance }} are damaged, or copies differ"
          next: martlet scrub status
      - alert: MartletSlowDisk
        expr: histogram_quantile(0.99, rate(martlet_disk_sync_seconds_bucket[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanizeDuration }} until data is durable"
          next: martlet top, and look after the disk
      - alert: MartletChangesLost
        expr: increase(martlet_mount_lost_changes_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the mount at {{ $labels.instance }} lost changes with its session"
          next: the mount's log
