# We ran the authors' servers and selectors unchanged on the clients of fleet.py, with stubs for
# training and transport, which aren't in this repository. Each figure has a value for each seed.
records:
  Oort:
    credit: Outputs of Oort's code (Lai et al., OSDI 2021), github.com/SymbioticLab/Oort 05a3aa1, Apache-2.0.
    method: Default arguments, but clock_factor 1. Its untimed first round is left out.
    settings: {baseline: oort_authors, clients: 1000}
    rounds: 400
    absences: false
    figures:
      seconds of a round: [65.8058, 66.9236, 67.1906, 65.3205, 65.2016]
      samples of a participant: [158.1683, 156.8815, 159.6562, 159.5935, 157.9787]
  FedScale:
    credit: Outputs of FedScale's code (Lai et al., ICML 2022), github.com/SymbioticLab/FedScale 7ec441c,
      Apache-2.0.
    method: Default arguments, with sample_mode oort.
    settings: {baseline: oort_fedscale, clients: 2000}
    rounds: 300
    absences: true
    figures:
      seconds of a round: [50.4546, 47.1853, 48.7158, 49.201, 47.2327]
      clients that took part: [862.0, 851.0, 862.0, 875.0, 870.0]
  REFL:
    credit: Outputs of REFL's code (Abdelmoniem et al., EuroSys 2023), github.com/ahmedcs/REFL aa7e642.
    method: The arguments of run_exps.sh, with exp_type 1. Waste is all computing time of unused updates.
    settings: {baseline: refl, clients: 1000}
    rounds: 300
    absences: true
    figures:
      seconds of a round: [84.0483, 84.3922, 83.4628, 83.8987, 83.6616]
      wasted seconds in a round: [35.924, 34.244, 34.606, 34.779, 37.383]
      stale updates in a round: [1.4367, 1.41, 1.42, 1.3933, 1.36]
  FLSim:
    credit: Outputs of FLSim (Meta), github.com/facebookresearch/FLSim 7311f2d.
    method: Clients start by its Poisson process, at the concurrency over their mean duration.
    settings: {baseline: fedbuff, clients: 1000, concurrency: 100}
    rounds: 300
    absences: false
    figures:
      seconds of a round: [6.3617, 6.2629, 6.015]
      mean staleness: [9.2653, 9.403, 9.8033]
devices:
  credit: The first 150 of FedScale's 500 000 device capacities (Lai et al., ICML 2022; github.com/SymbioticLab/FedScale,
    Apache-2.0), rounded, from the JSON copy in github.com/ilhamelhamdi/u-flora 6c842eb.
  pass_ms: [153, 39, 22, 149, 29, 138, 176, 44, 154, 64, 138, 40, 28, 15, 25, 72, 192, 143, 136, 146,
    159, 24, 189, 41, 49, 30, 23, 21, 41, 156, 192, 148, 183, 145, 23, 28, 21, 15, 156, 27, 75, 40, 148,
    18, 18, 19, 82, 168, 23, 154, 143, 143, 27, 191, 153, 27, 30, 27, 15, 183, 40, 192, 31, 156, 40, 27,
    96, 150, 72, 160, 156, 30, 19, 192, 25, 50, 173, 21, 15, 31, 22, 140, 145, 27, 22, 44, 31, 136, 199,
    27, 23, 154, 143, 74, 28, 144, 41, 28, 193, 41, 193, 23, 20, 18, 18, 24, 27, 74, 27, 193, 23, 40,
    38, 143, 191, 40, 117, 26, 64, 179, 31, 21, 23, 156, 176, 179, 156, 24, 183, 149, 148, 148, 30, 15,
    23, 46, 24, 64, 42, 82, 159, 23, 24, 191, 56, 50, 140, 56, 24, 21]
  kbit_s: [2210, 18437, 22915, 13508, 6924, 14506, 32546, 42360, 1931, 3346, 7367, 4241, 1184, 3147, 3825,
    32546, 2622, 2217, 8859, 2856, 2904, 24825, 15842, 28808, 1858, 2065, 7393, 1925, 2546, 10442, 4918,
    1097, 33465, 8728, 1655, 4241, 63892, 31719, 6101, 31080, 115252, 11951, 2839, 2055, 5648, 4978, 70834,
    7715, 4647, 3503, 14246, 8097, 67959, 2638, 22888, 4905, 4596, 1660, 1841, 1017, 1902, 2905, 3843,
    5290, 4505, 12222, 1136, 3870, 1820, 2253, 5485, 24005, 7389, 28472, 2291, 1085, 12222, 1721, 5522,
    115252, 21975, 31863, 12636, 33440, 9144, 1038, 8013, 1097, 2108, 13523, 4789, 5213, 7389, 1444, 3040,
    2103, 14573, 30467, 8051, 13371, 7388, 3825, 6293, 1672, 4835, 4652, 3040, 10446, 82504, 5576, 2730,
    14273, 87075, 6384, 12113, 6770, 4203, 19809, 3267, 15072, 2638, 1076, 3879, 23292, 11539, 22914,
    100207, 1808, 2839, 1037, 2959, 1841, 1810, 1615, 31430, 2185, 2398, 2904, 36021, 3187, 3346, 58550,
    133144, 2622, 9848, 50250, 13882, 1967, 1535, 20191]
