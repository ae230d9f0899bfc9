# Seconds for a batch of 16 pictures on a Raspberry Pi 5, each a twentieth of the published time of
# 20 batches, with loading from disk. What the authors call fine-tuning is taken to be the last layer.
source: >-
  32 published times of 16 picture models of timm, from the README of "Embedded Federated Vision",
  the benchmark behind Flower's blog post "Raspberry Pi 5: Ready for Federated Vision" (2023-12-07)
defaults: {model: "timm:create_model", input: [16, 3, 224, 224]}
steps:
  - {family: resnet, arguments: {model_name: resnet18}, seconds: 5.843}
  - {family: resnet, arguments: {model_name: resnet18}, seconds: 2.079, trains: [fc.*]}
  - {family: resnet, arguments: {model_name: resnet34}, seconds: 10.990}
  - {family: resnet, arguments: {model_name: resnet34}, seconds: 4.008, trains: [fc.*]}
  - {family: resnet, arguments: {model_name: resnet50}, seconds: 16.113}
  - {family: resnet, arguments: {model_name: resnet50}, seconds: 8.204, trains: [fc.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv2_050}, seconds: 3.683}
  - {family: mobilenet, arguments: {model_name: mobilenetv2_050}, seconds: 1.771, trains: [classifier.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv2_100}, seconds: 7.218}
  - {family: mobilenet, arguments: {model_name: mobilenetv2_100}, seconds: 3.485, trains: [classifier.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_small_075}, seconds: 1.984}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_small_075}, seconds: 1.016, trains: [classifier.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_small_100}, seconds: 2.370}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_small_100}, seconds: 1.237, trains: [classifier.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_large_075}, seconds: 4.783}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_large_075}, seconds: 2.432, trains: [classifier.*]}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_large_100}, seconds: 5.730}
  - {family: mobilenet, arguments: {model_name: mobilenetv3_large_100}, seconds: 2.940, trains: [classifier.*]}
  - {family: vit, arguments: {model_name: vit_tiny_patch16_224}, seconds: 2.989}
  - {family: vit, arguments: {model_name: vit_tiny_patch16_224}, seconds: 1.147, trains: [head.*]}
  - {family: vit, arguments: {model_name: vit_small_patch16_224}, seconds: 8.252}
  - {family: vit, arguments: {model_name: vit_small_patch16_224}, seconds: 2.953, trains: [head.*]}
  - {family: vit, arguments: {model_name: vit_base_patch16_224}, seconds: 23.519}
  - {family: vit, arguments: {model_name: vit_base_patch16_224}, seconds: 8.289, trains: [head.*]}
  - {family: efficientvit, arguments: {model_name: efficientvit_b0}, seconds: 3.244}
  - {family: efficientvit, arguments: {model_name: efficientvit_b0}, seconds: 1.522, trains: [head.classifier.4.*]}
  - {family: efficientvit, arguments: {model_name: efficientvit_b1}, seconds: 9.949}
  - {family: efficientvit, arguments: {model_name: efficientvit_b1}, seconds: 4.551, trains: [head.classifier.4.*]}
  - {family: efficientvit, arguments: {model_name: efficientvit_b2}, seconds: 22.815}
  - {family: efficientvit, arguments: {model_name: efficientvit_b2}, seconds: 10.579, trains: [head.classifier.4.*]}
  - {family: efficientvit, arguments: {model_name: efficientvit_b3}, seconds: 46.510}
  - {family: efficientvit, arguments: {model_name: efficientvit_b3}, seconds: 22.632, trains: [head.classifier.4.*]}
