// Three stories of half a minute. Each step lasts until something happens in the film, told as slowly as it takes to
// read.

export const CHAPTERS = [
  {
    title: 'Detecting a crash',
    tells: 'A peer is killed. Its neighbours detect the failure, and the seeds confirm it.',
    script: 'run 7\nnodes 3 9\nuntil 6000\n5000 kill peer 4',
    from: 4990,
    steps: [
      { until: /-- Kill/, seconds: 5, say: 'The squares are three seeds, the circles nine peers. p5 will be killed.' },
      { until: / SUSPICION /, seconds: 5, say: 'The connections of p5 break, so its neighbours suspect it.' },
      {
        until: / DEAD_PROPOSAL /, seconds: 7,
        say: 'They ask other peers to probe p5, then report it to a seed. Peers cannot remove a member.',
      },
      {
        until: / DEAD_CONFIRMED /, seconds: 7,
        say: 'Each seed probes p5 and votes. A majority agrees, and the leader commits the removal.',
      },
      { after: 8, seconds: 6, say: 'All nodes receive the new view. Rings of one colour mean the same epoch.' },
    ],
  },
  {
    title: 'A one-way network fault',
    tells: 'A peer stops receiving from two others. No member is removed.',
    script: 'run 7\nnodes 3 9\nuntil 14000\n5000 deafen peer 4 to peer 2\n5000 deafen peer 4 to peer 3\n12000 heal',
    from: 4900,
    steps: [
      { until: /-- Cut/, seconds: 4, say: 'Traffic from p3 and p4 to p5 will be dropped. The reverse works.' },
      { until: / SUSPICION /, seconds: 8, say: 'Pings go unanswered, so a live peer is suspected.' },
      {
        until: / SUSPICION_DROPPED /, seconds: 9,
        say: 'Other peers probe the suspect and reach it, so the suspicion is dropped.',
      },
      {
        after: 3000, seconds: 8,
        say: 'The seeds did not have to vote, and the member list is unchanged.',
      },
    ],
  },
  {
    title: 'An outage of all seeds',
    tells: 'The seeds are down for five seconds, and a peer dies during the outage.',
    script: 'run 7\nnodes 3 9\nuntil 16000\n7000 kill peer 4\n5000 kill seed 0\n5000 kill seed 1\n5000 kill seed 2\n'
      + '10000 start seed 0\n10000 start seed 1\n10000 start seed 2',
    from: 4900,
    steps: [
      { until: /-- Kill/, seconds: 4, say: 'All three seeds are about to be killed at once.' },
      { after: 1900, seconds: 6, say: 'The peers keep their links and can gossip. The member list cannot change.' },
      {
        after: 2900, seconds: 7,
        say: 'p5 is killed. Its neighbours suspect it, but a removal needs a quorum of seeds.',
      },
      {
        until: / DEAD_CONFIRMED /, seconds: 8,
        say: 'The seeds restart from their disks, elect a leader and remove p5.',
      },
      { after: 50, seconds: 5, say: 'The other peers stay members and do not have to rejoin.' },
    ],
  },
];
